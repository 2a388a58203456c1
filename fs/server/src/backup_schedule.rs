//! The table `[backup]` of the server's configuration.

use std::ffi::OsString;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_backup::{Location, Target, TargetConfig};
use cairn_proto::security::{Credentials, Protection};
use cairn_proto::values;
use cairn_proto::wire::{BackupOptions, ReportFileBackupResponse};
use cairn_report::{Failure, KeepFor, duration_in_words};
use chrono::{NaiveTime, Timelike};
use nix::unistd::AccessFlags;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::failure::ServerFailure;

const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_hours(366 * 24);
const MAX_TARGET_BYTES: usize = 517;
/// Time for which `config check` waits for the target.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const DAY_S: u64 = 86_400;
/// The period in which all data at a target is read back, unless another is set.
#[doc(hidden)]
pub const DEFAULT_VERIFICATION_PERIOD: &str = "30days";

/// Scheduled backups of the cluster. The elected master assigns each run to one of the hosts that have this table.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupSchedule {
    /// The target: a directory that exists, or `s3://BUCKET/PREFIX`.
    target: String,
    /// File with the encryption key, and with the endpoint and the credentials of a bucket. Without it, the backups in
    /// a directory are not encrypted, and so omit the S3 secrets and the metadata.
    target_config: Option<PathBuf>,
    /// Time between the starts of two backups.
    #[serde(default = "one_day", with = "humantime_serde")]
    #[schemars(with = "String")]
    pub(crate) every: Duration,
    /// Time of day at which the backups start, in UTC, such as `02:30`.
    at: Option<String>,
    /// Period in which the runs read all stored data back, `30days` by default; or `off`.
    verify_within: Option<String>,
    /// Number of complete backups to keep. Without this and `keep_for`, the server deletes none.
    keep: Option<NonZeroU32>,
    /// Time for which backups are kept, such as `30d` or `6months`.
    keep_for: Option<String>,
    /// Limit of the bytes per second to the target, such as `10MiB`.
    bandwidth: Option<String>,
    /// Access key file for reading the cluster. By default, the runs use the masters' credentials.
    pub(crate) access_key: Option<PathBuf>,
}

fn one_day() -> Duration {
    Duration::from_hours(24)
}

/// Parses `HH:MM` or `HH:MM:SS`, optionally followed by `UTC`, into seconds since midnight.
fn time_of_day(text: &str) -> Option<u32> {
    let time: NaiveTime = text.trim_end_matches("UTC").trim().parse().ok()?;
    (time.nanosecond() == 0).then(|| time.num_seconds_from_midnight())
}

impl BackupSchedule {
    pub(crate) fn target(&self) -> &str {
        &self.target
    }

    pub(crate) fn directory(&self) -> Option<&Path> {
        Some(Path::new(&self.target)).filter(|path| path.is_absolute())
    }

    /// Gives the target the name that its runs report, with a path that is relative to `directory`.
    pub(crate) fn resolve_target(&mut self, directory: &Path) -> Result<(), ServerFailure> {
        self.target = self.location(directory).map_err(ServerFailure::Settings)?.to_string();
        Ok(())
    }

    /// The status shows the target, so an error must not repeat one that has credentials.
    fn location(&self, directory: &Path) -> Result<Location, String> {
        let location = Location::parse(Path::new(&self.target), directory)
            .map_err(|why| format!("invalid backup.target: {why}"))?;
        if location.names_one_backup() || location.to_string().len() > MAX_TARGET_BYTES {
            return Err(format!(
                "backup.target must name a target and not one backup, in at most {MAX_TARGET_BYTES} bytes"
            ));
        }
        Ok(location)
    }

    /// Reads the target's files, as each run does. Blocks on disk I/O.
    pub(crate) fn read_config(&self) -> Result<TargetConfig, Failure> {
        let location = self.location(Path::new("")).map_err(Failure::usage)?;
        // A run would create the directory, on the wrong disk if its share is not mounted.
        if let Some(directory) = location.directory() {
            let rights = AccessFlags::R_OK | AccessFlags::W_OK | AccessFlags::X_OK;
            nix::unistd::access(&directory.join("."), rights).map_err(|error| {
                Failure::usage(format!(
                    "cannot use backup.target {location}: {error}; mount its disk, or create it for the server's user"
                ))
            })?;
        }
        TargetConfig::read(location, self.target_config.as_deref()).map_err(Failure::usage)
    }

    /// Loads every file that a run needs. Sends no request.
    pub(crate) fn open(&self) -> Result<Target, Failure> {
        if let Some(file) = &self.access_key {
            Protection::new(&Credentials::read(file)?, false)?;
        }
        Target::new(&self.read_config()?, 0, |_| ()).map_err(Failure::usage)
    }

    /// Fails if the target refuses the settings. Returns a warning if it does not respond.
    pub(crate) async fn probe(&self) -> Result<Option<String>, Failure> {
        match tokio::time::timeout(PROBE_TIMEOUT, self.open()?.check_access()).await {
            Ok(Ok(())) => Ok(None),
            Ok(Err(Failure::NotReady(_))) | Err(_) => Ok(Some(format!(
                "{} does not respond, so its credentials, bucket and key were not checked; see cairn backup list",
                self.target
            ))),
            Ok(Err(error)) => Err(Failure::usage(error)),
        }
    }

    /// Returns the start of the arguments of `cairn backup VERB`.
    fn command(&self, verb: &str) -> impl Iterator<Item = OsString> {
        let config = self.target_config.iter().flat_map(|path| ["--target-config".into(), path.into()]);
        ["backup", verb, self.target(), "--json"].map(OsString::from).into_iter().chain(config)
    }

    pub(crate) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        self.target_config.iter_mut().chain(&mut self.access_key)
    }

    /// Opens no file: one that is missing or wrong fails only the runs, and the status shows that.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.location(Path::new(""))?.directory().is_none() {
            if !cfg!(feature = "s3") {
                return Err(
                    "an s3:// target needs a build of cairn with the cargo feature s3; install the package".to_owned()
                );
            }
            self.target_config.as_ref().ok_or("an s3:// target needs backup.target_config")?;
        }
        if !(MIN_INTERVAL..=MAX_INTERVAL).contains(&self.every) {
            return Err("backup.every must be between 1s and 366days".to_owned());
        }
        self.options()?;
        self.keep_for()?;
        let invalid = self.bandwidth.as_deref().and_then(|text| values::bandwidth(text).err());
        invalid.map_or(Ok(()), |error| Err(format!("invalid backup.bandwidth: {error}")))
    }

    pub(crate) fn options(&self) -> Result<BackupOptions, String> {
        let period = values::retention(self.verify_within.as_deref().unwrap_or(DEFAULT_VERIFICATION_PERIOD))
            .map_err(|error| format!("invalid backup.verify_within: {error}"))?;
        let parse = |text| time_of_day(text).ok_or("backup.at must be a time of day in UTC, such as \"02:30\"");
        let (at_s, every_s) = (self.at.as_deref().map(parse).transpose()?, self.every.as_secs());
        if at_s.is_some() && !(DAY_S.is_multiple_of(every_s) || every_s.is_multiple_of(DAY_S)) {
            return Err("with backup.at, backup.every must be whole days, or divide a day, as 6h does".to_owned());
        }
        Ok(BackupOptions { verify_within_ms: u64::try_from(period.as_millis()).unwrap_or(u64::MAX), at_s })
    }

    /// Returns the arguments of `cairn` for the check that `assignment` asks for.
    pub(crate) fn check_arguments(&self, assignment: &ReportFileBackupResponse) -> Vec<OsString> {
        let options =
            [format!("--sectors={}", assignment.sectors), format!("--last-backup={}", assignment.last_backup)];
        let options = options.into_iter().chain(self.bandwidth.as_ref().map(|limit| format!("--bandwidth={limit}")));
        self.command("verify").chain(options.map(OsString::from)).collect()
    }

    fn keep_for(&self) -> Result<Option<KeepFor>, String> {
        self.keep_for
            .as_deref()
            .map(str::parse)
            .transpose()
            .map_err(|error| format!("invalid backup.keep_for: {error}"))
    }

    /// Repeats the intervals and the retention in words.
    pub(crate) fn in_words(&self) -> String {
        let retention = match self.keep_for().and_then(|time| time.as_ref().map(KeepFor::time).transpose()) {
            Ok(Some(time)) => format!(", and the backups are kept for {}", duration_in_words(time)),
            Ok(None) => String::new(),
            Err(why) => format!(", and no backup is deleted: {why}"),
        };
        let proof = match self.options().map_or(0, |options| options.verify_within_ms) {
            0 => String::new(),
            period_ms => format!(" and read back within {}", duration_in_words(Duration::from_millis(period_ms))),
        };
        format!("the files are backed up every {}{proof}{retention}", duration_in_words(self.every))
    }

    /// Returns the arguments of `cairn`, without those that select the cluster.
    pub(crate) fn arguments(&self) -> Vec<OsString> {
        let options = [
            self.keep.map(|count| format!("--keep={count}")),
            self.keep_for.as_ref().map(|time| format!("--keep-for={time}")),
            self.bandwidth.as_ref().map(|limit| format!("--bandwidth={limit}")),
        ];
        self.command("create").chain(options.into_iter().flatten().map(OsString::from)).collect()
    }
}
