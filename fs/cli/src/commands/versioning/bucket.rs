//! `cairn versioning`: shows or changes the versioning and object lock of a bucket.

use cairn_client::{Client, ClientError};
use cairn_proto::records::{
    Attributes, DEFAULT_OWNER, DELIMITER, DefaultRetention, Key, LockSetting, Precondition, RetentionPeriod, UploadKey,
    VersioningMode,
};
use cairn_proto::wire::RetentionMode;
use cairn_report::{ExitStatus, Failure, plural, quote};
use clap::Args;
use serde::Serialize;

use super::COMPLIANCE_CONSEQUENCE;
use crate::arguments::time_parser::parse_lock_span;
use crate::connection::QueryArguments;
use crate::names::{Role, resolve};
use crate::output::console;

const DAY_S: u64 = 86_400;
/// The length of the unit `y` in a duration.
const YEAR_S: u64 = 365 * DAY_S + DAY_S / 4;
/// The mode that a gateway gives a new bucket.
const BUCKET_MODE: u32 = 0o755;

/// Arguments of `cairn versioning`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn versioning photos\n  cairn versioning photos --enable\n  \
    cairn versioning backups --compliance 30d --yes")]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub(crate) struct VersioningArguments {
    /// Bucket, which is a top-level directory
    bucket: String,

    /// Keep every deleted or replaced file as a version; creates the bucket if it is missing
    #[arg(long)]
    enable: bool,

    /// Stop adding versions, and keep the existing ones
    #[arg(long, conflicts_with_all = ["enable", "lock", "retention"])]
    suspend: bool,

    /// Permanently turn on versioning and object lock, so that `cairn retain` can lock versions
    #[arg(long)]
    lock: bool,

    /// Lock each new version for this many days or years, such as 30d; --bypass-governance overrides such a lock.
    /// Implies --lock
    #[arg(long, value_name = "PERIOD", value_parser = parse_period, group = "retention")]
    governance: Option<RetentionPeriod>,

    /// Like --governance, but not even an administrator can delete a version earlier
    #[arg(long, value_name = "PERIOD", value_parser = parse_period, group = "retention")]
    compliance: Option<RetentionPeriod>,

    /// Stop locking new versions; existing locks stay
    #[arg(long, group = "retention")]
    no_retention: bool,

    /// Confirm turning on object lock, or --compliance
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    query: QueryArguments,
}

/// The output of `versioning --json`.
#[derive(Debug, Serialize)]
struct BucketReport<'a> {
    bucket: &'a str,
    /// `off`, `enabled` or `suspended`.
    versioning: &'static str,
    object_lock: bool,
    default_retention: Option<DefaultLine>,
}

#[derive(Debug, Serialize)]
struct DefaultLine {
    mode: &'static str,
    days: u64,
}

impl VersioningArguments {
    pub(crate) fn subject(&self) -> String {
        format!("versioning {}", console::name_in_message(self.name()))
    }

    fn name(&self) -> &str {
        self.bucket.trim_end_matches(DELIMITER)
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let name = resolve(&mut self.query.cluster, &self.bucket, Role::Entry).await?;
        let marker = parse_bucket(name.text()).map_err(Failure::usage)?;
        let apply = async |client: &Client| Box::pin(self.apply(client, &marker)).await;
        let report = self.query.cluster.with_client("versioning", apply).await?;
        self.query.print(&report, || report.text())
    }

    /// Changes the settings that differ, so that a second run completes an interrupted one.
    async fn apply<'a>(&self, client: &Client, marker: &'a Key) -> Result<BucketReport<'a>, Failure> {
        let enables = self.enable || self.lock || self.retention().is_some();
        let (exists, old_mode, old_lock) = match client.bucket_versioning(marker).await {
            Ok(old) => (true, old.mode, old.lock),
            Err(ClientError::KeyNotFound { .. }) if enables => (false, None, None),
            Err(ClientError::KeyNotFound { .. }) => {
                return Err(Failure::NotFound("the bucket does not exist; --enable creates it".to_owned()));
            }
            Err(error) => return Err(error.into()),
        };
        let mode = enables.then_some(VersioningMode::Enabled).or(self.suspend.then_some(VersioningMode::Suspended));
        let lock = self.wanted_lock(old_lock).filter(|lock| Some(*lock) != old_lock);
        if let Some(effects) = lock.and_then(|lock| permanent_effects(old_lock, lock)).filter(|_| !self.yes) {
            let creation = if exists { "" } else { "create the bucket, " };
            return Err(Failure::Unconfirmed(format!("this would {creation}{effects}")));
        }
        if !exists {
            self.create(client, marker).await?;
        }
        if let Some(mode) = mode.filter(|mode| Some(*mode) != old_mode) {
            client.set_bucket_setting(marker, &mode.into(), None).await?;
        }
        if let Some(lock) = lock {
            client.set_bucket_setting(marker, &lock.into(), None).await?;
            if lock.default_retention.is_some() {
                let name = quote(self.name());
                console::message(format_args!(
                    "Only new versions get this lock; for others, use cairn retain -r {name}"
                ));
            }
        }
        Ok(BucketReport::new(marker.as_str().trim_end_matches(DELIMITER), mode.or(old_mode), lock.or(old_lock)))
    }

    fn retention(&self) -> Option<DefaultRetention> {
        let given = [(RetentionMode::Governance, self.governance), (RetentionMode::Compliance, self.compliance)];
        given.into_iter().find_map(|(mode, period)| Some(DefaultRetention { mode, period: period? }))
    }

    fn wanted_lock(&self, old: Option<LockSetting>) -> Option<LockSetting> {
        let kept = old.and_then(|old| old.default_retention).filter(|_| !self.no_retention);
        let default_retention = self.retention().or(kept);
        (self.lock || old.is_some() || default_retention.is_some()).then_some(LockSetting { default_retention })
    }

    async fn create(&self, client: &Client, marker: &Key) -> Result<(), ClientError> {
        let (uid, gid, mtime_seconds) = (DEFAULT_OWNER, DEFAULT_OWNER, chrono::Utc::now().timestamp());
        let attributes = Attributes { mode: BUCKET_MODE, uid, gid, mtime_seconds, ..Attributes::default() };
        match client.writer(marker.clone(), Precondition::Absent, None).commit(attributes).await {
            Ok(_) => console::message(format_args!("Created the bucket {}", console::name_in_message(self.name()))),
            Err(ClientError::KeyExists { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Describes the parts of a change of the lock setting that cannot be undone, if it has any.
fn permanent_effects(old: Option<LockSetting>, new: LockSetting) -> Option<String> {
    let start = old.is_none().then(|| "turn on versioning and object lock permanently".to_owned());
    let compliance = new.default_retention.filter(|default| default.mode == RetentionMode::Compliance).map(|default| {
        format!("lock each new version for {}; {COMPLIANCE_CONSEQUENCE}", plural(default.period.days(), "day"))
    });
    start.into_iter().chain(compliance).reduce(|first, second| format!("{first}, and {second}"))
}

/// Parses the name of a bucket into its marker.
fn parse_bucket(text: &str) -> Result<Key, String> {
    let name = text.strip_suffix(DELIMITER).unwrap_or(text);
    let marker = format!("{name}{DELIMITER}");
    if ["", ".", ".."].contains(&name) || name.contains([DELIMITER, '*']) || UploadKey::ROOT.starts_with(&marker) {
        return Err("versioning applies to a whole bucket; name one top-level directory, such as photos".to_owned());
    }
    Key::try_from(marker).map_err(|error| error.to_string())
}

/// Parses a default retention. S3 can report only whole days or years.
fn parse_period(text: &str) -> Result<RetentionPeriod, String> {
    let seconds = parse_lock_span(text)?.as_secs();
    let whole = |unit_s: u64| u32::try_from(seconds / unit_s).ok().filter(|_| seconds.is_multiple_of(unit_s));
    let period = whole(YEAR_S).map(RetentionPeriod::Years).or_else(|| whole(DAY_S).map(RetentionPeriod::Days));
    period.filter(|period| period.is_valid()).ok_or_else(|| "write whole days or years, from 1d to 100y".to_owned())
}

impl<'a> BucketReport<'a> {
    fn new(bucket: &'a str, mode: Option<VersioningMode>, lock: Option<LockSetting>) -> Self {
        let default = lock.and_then(|lock| lock.default_retention);
        Self {
            bucket,
            versioning: mode.map_or("off", VersioningMode::name),
            object_lock: lock.is_some(),
            default_retention: default.map(|it| DefaultLine { mode: it.mode.name(), days: it.period.days() }),
        }
    }

    fn text(&self) -> String {
        let lock = match self.default_retention {
            Some(DefaultLine { mode, days }) => format!("on, default retention {} ({mode})", plural(days, "day")),
            None if self.object_lock => "on, no default retention".to_owned(),
            None => "off".to_owned(),
        };
        format!("{}: versioning {}, object lock {lock}", console::name(self.bucket), self.versioning)
    }
}
