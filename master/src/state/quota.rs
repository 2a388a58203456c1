//! The stored limits and usage of quotas.

use cairn_proto::records::{Usage, saturated};
use cairn_proto::wire;

use crate::state::failure::StateError;
use crate::state::history::Version;
use crate::state::key_rules::KeyRules;
use crate::state::objects::ObjectVersion;
use crate::state::pending_rename::PendingRename;
use crate::state::{State, damaged, decode, decode_key, decode_stamped_entry, encode, keys};
use crate::store::{StoreSession, decode_counter};

/// The least amount by which accepted writes may exceed a quota. Each mount can have that many new files open.
const LEAST_OVERDRAFT: wire::UsageGrowth = wire::UsageGrowth { bytes: 64 << 20, keys: 16_384 };

/// The limits of a quota. Its usage is in two counters, to which commands add without reading them.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct QuotaRecord {
    #[prost(message, optional, tag = "1")]
    limits: Option<wire::QuotaLimits>,
    /// Whether the counters include the keys that existed before the quota.
    #[prost(bool, tag = "2")]
    is_counted: bool,
    /// The usage when the limits were set, which may exceed them.
    #[prost(message, optional, tag = "3")]
    initial: Option<wire::UsageGrowth>,
}

/// Writes the limits of a quota, whose usage is `counted` if that is known. The caller must also write the [`KeyRules`].
pub(crate) fn put_quota(
    session: &mut StoreSession,
    prefix: &str,
    limits: Option<wire::QuotaLimits>,
    counted: Option<Usage>,
) {
    let initial = counted.map(|Usage { bytes, keys }| wire::UsageGrowth { bytes, keys });
    session.put(keys::quota(prefix), encode(&QuotaRecord { limits, is_counted: counted.is_some(), initial }));
}

/// Adds `change` to the counters of `quota`. The command fails if growth would exceed a limit.
pub(crate) fn add_usage(session: &mut StoreSession, quota: &wire::Quota, change: Usage) {
    let ([bytes, keys], limits) = (keys::quota_counters(&quota.prefix), quota.active_limits());
    for (counter, amount, limit) in [(bytes, change.bytes, limits.bytes), (keys, change.keys, limits.keys)] {
        if amount != 0 {
            session.add(counter, amount, limit.filter(|_| amount > 0).map(saturated));
        }
    }
}

impl State<'_> {
    /// Returns the quotas that apply to every key that begins with `start`, shortest prefix first.
    pub(crate) fn quotas_over(&self, rules: &KeyRules, start: &str) -> Result<Vec<wire::Quota>, StateError> {
        let mut quotas = Vec::new();
        for prefix in rules.quota_lengths.iter().filter_map(|length| start.get(..*length as usize)) {
            if let Some(found) = self.message(&keys::quota(prefix))? {
                quotas.push(self.with_usage(prefix, found.record)?);
            }
        }
        Ok(quotas)
    }

    /// Returns the limits of the quota for `prefix` that apply to data which a mount has already accepted. Several mounts
    /// can each have accepted all the free space, and a quota can be lowered while files are open.
    pub(crate) fn overdraft_limits(&self, prefix: &str) -> Result<Option<wire::QuotaLimits>, StateError> {
        let Some(found) = self.message::<QuotaRecord>(&keys::quota(prefix))? else { return Ok(None) };
        let initial = found.record.initial.unwrap_or_default();
        let raised = |limit: Option<u64>, initial: i64, least: i64| {
            let base = saturated(limit?).max(initial);
            Some(base.saturating_add(base.max(least)).unsigned_abs())
        };
        Ok(found.record.limits.map(|limits| wire::QuotaLimits {
            bytes: raised(limits.bytes, initial.bytes, LEAST_OVERDRAFT.bytes),
            keys: raised(limits.keys, initial.keys, LEAST_OVERDRAFT.keys),
        }))
    }

    /// Returns all quotas, in order of their prefixes.
    pub(crate) fn quotas(&self) -> Result<Vec<wire::Quota>, StateError> {
        let mut quotas = Vec::new();
        self.each(keys::QUOTAS, |at, found| {
            let prefix = std::str::from_utf8(&at[keys::QUOTAS.len()..]).map_err(|error| damaged(at, &error))?;
            quotas.push(self.with_usage(prefix, decode(at, &found.record)?)?);
            Ok(())
        })?;
        Ok(quotas)
    }

    /// Returns the counters of the quota for `prefix`.
    pub(crate) fn recorded_usage(&self, prefix: &str) -> Result<Usage, StateError> {
        let [bytes, keys] = keys::quota_counters(prefix).map(|counter| self.0.get(&counter));
        Ok(Usage { bytes: decode_counter(bytes?.as_ref()), keys: decode_counter(keys?.as_ref()) })
    }

    /// Scans the keys under `prefix`, their noncurrent and unfinished versions and the uploads to them, and returns their usage.
    pub(crate) fn actual_usage(&self, prefix: &str) -> Result<Usage, StateError> {
        let mut usage = Usage { bytes: self.upload_bytes_under(prefix)?, keys: 0 };
        self.each(&[keys::KEYS, prefix.as_bytes()].concat(), |at, found| {
            if self.counts_under(decode_key(at)?, prefix)? {
                usage = usage.plus(Usage::of(Some(&decode_stamped_entry(at, &found.record)?)));
            }
            Ok(())
        })?;
        self.each(&keys::named(keys::OBJECTS, prefix), |at, found| {
            usage = usage.plus(ObjectVersion::decode(at, &found.record)?.usage());
            Ok(())
        })?;
        self.each(&keys::named(keys::UNFINISHED, prefix), |at, found| {
            usage = usage.plus(Version::decode(at, found)?.charge());
            Ok(())
        })?;
        // The first batch of a rename has charged all its keys to their new quotas.
        if let Some(pending) = PendingRename::read(self)?.filter(|it| it.has_taken_effect() && it.overlaps(prefix)) {
            pending.each_unmoved(self, |old, new, entry| {
                let under = |key: &str| Usage::of(key.starts_with(prefix).then_some(entry));
                usage = usage.plus(under(new)).minus(under(old));
                for (key, kept) in [old, new].into_iter().zip(self.usage_kept_by_move(old, new, entry)?) {
                    if key.starts_with(prefix) {
                        usage = usage.plus(kept);
                    }
                }
                Ok(())
            })?;
        }
        Ok(usage)
    }

    fn with_usage(self, prefix: &str, record: QuotaRecord) -> Result<wire::Quota, StateError> {
        let used = if record.is_counted { self.recorded_usage(prefix)? } else { Usage::default() };
        Ok(wire::Quota {
            prefix: prefix.to_owned(),
            limits: record.limits,
            counted: record.is_counted,
            used_bytes: used.bytes.max(0).unsigned_abs(),
            used_keys: used.keys.max(0).unsigned_abs(),
        })
    }
}
