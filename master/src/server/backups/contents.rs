use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use crate::store::BackupReader;
use cairn_proto::ids::{AccessKeyId, ClusterId};
use cairn_proto::wire;
use tokio_util::sync::CancellationToken;

use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::{State, damaged, decode};
use crate::store::{ReadError, UnpackError, View, unpack_backup};

/// The first millisecond of the year 10000, which RFC 3339 cannot express.
const TIME_LIMIT_MS: u64 = 253_402_300_800_000;

/// A summary of a verified backup. Contains no secrets.
#[derive(Debug, Clone, PartialEq)]
pub struct BackupContents {
    /// The time of the backup in RFC 3339, by the clock of the host that wrote it.
    pub made_at: String,
    /// The time of the backup in milliseconds since 1970.
    pub made_at_ms: u64,
    /// The id of the cluster that was backed up.
    pub cluster: Option<ClusterId>,
    /// Number of files in the backup.
    pub files: u64,
    /// The access keys that are enabled in the backup, oldest first.
    pub enabled_access_keys: Vec<wire::AccessKey>,
}

/// The part of [`BackupContents`] that is read from records.
pub(crate) struct Records {
    cluster: Option<ClusterId>,
    enabled_access_keys: Vec<wire::AccessKey>,
    pub(crate) ids_with_s3_secret: Vec<AccessKeyId>,
}

impl BackupContents {
    pub(crate) fn new(made_at: String, made_at_ms: u64, files: u64, records: Records) -> Self {
        Self { made_at, made_at_ms, cluster: records.cluster, files, enabled_access_keys: records.enabled_access_keys }
    }
}

/// Verifies `backup` by unpacking it below `scratch` and reading every record. Blocks the thread, and removes the
/// unpacked copy afterwards.
pub fn verify_backup(
    backup: BackupReader,
    scratch: &Path,
    cancel: &CancellationToken,
) -> Result<BackupContents, UnpackError> {
    let made_at_ms = backup.header().made_at_ms;
    let made_at = backup_time(made_at_ms)?;
    let unpacked = unpack_backup(backup, scratch, cancel, inspect)?;
    Ok(BackupContents::new(made_at, made_at_ms, unpacked.files, unpacked.inspected))
}

/// Formats the time of a backup in RFC 3339. Fails if the time is after the year 9999.
pub(crate) fn backup_time(made_at_ms: u64) -> Result<String, UnpackError> {
    if made_at_ms >= TIME_LIMIT_MS {
        return Err(UnpackError::Damaged { why: "its date is after the year 9999".to_owned() });
    }
    Ok(humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(made_at_ms)).to_string())
}

/// Reads the cluster id and the enabled access keys.
pub(crate) fn inspect(view: &dyn View) -> Result<Records, ReadError> {
    read_records(State(view)).map_err(|error| match error {
        StateError::Read(error) => error,
        StateError::Damaged(record) => ReadError::Damaged { what: record.to_string() },
    })
}

fn read_records(state: State<'_>) -> Result<Records, StateError> {
    let mut enabled_access_keys = Vec::new();
    state.each(keys::ACCESS_KEYS, |at, stored| {
        let key: wire::AccessKey = decode(at, &stored.record)?;
        if !key.disabled {
            enabled_access_keys.push(key);
        }
        Ok(())
    })?;
    let mut ids_with_s3_secret = Vec::new();
    state.each(keys::S3_SECRETS, |at, _| {
        let id = AccessKeyId::from_wire(&at[keys::S3_SECRETS.len()..]);
        ids_with_s3_secret.push(id.map_err(|error| damaged(at, &error))?);
        Ok(())
    })?;
    Ok(Records { cluster: state.cluster()?, enabled_access_keys, ids_with_s3_secret })
}

#[cfg(test)]
mod tests {
    use super::{TIME_LIMIT_MS, backup_time};

    #[test]
    fn a_damaged_date_is_an_error() {
        assert_eq!(backup_time(TIME_LIMIT_MS - 1).unwrap(), "9999-12-31T23:59:59Z");
        assert!(backup_time(TIME_LIMIT_MS).is_err() && backup_time(u64::MAX).is_err());
    }
}
