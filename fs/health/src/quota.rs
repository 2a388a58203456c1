use cairn_proto::wire::Quota;
use serde::Serialize;

/// A quota in JSON output.
#[derive(Debug, Serialize)]
pub struct QuotaLine {
    pub prefix: String,
    /// The limits; null if there is none.
    pub limit_bytes: Option<u64>,
    pub limit_keys: Option<u64>,
    /// The usage; null while the masters count the existing keys.
    pub used_bytes: Option<u64>,
    pub used_keys: Option<u64>,
}

impl From<Quota> for QuotaLine {
    fn from(quota: Quota) -> Self {
        Self {
            limit_bytes: quota.limits.and_then(|limits| limits.bytes),
            limit_keys: quota.limits.and_then(|limits| limits.keys),
            used_bytes: quota.counted.then_some(quota.used_bytes),
            used_keys: quota.counted.then_some(quota.used_keys),
            prefix: quota.prefix,
        }
    }
}
