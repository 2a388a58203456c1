//! `cairn retain`: changes the retention or the legal hold of versions.

use std::future::ready;
use std::time::{Duration, UNIX_EPOCH};

use cairn_client::{Client, ClientError, LockChange, VersionAuthority};
use cairn_proto::RefusalCause;
use cairn_proto::records::{Key, VersionId, bucket_of};
use cairn_proto::wire::{ObjectVersion, Retention, RetentionMode};
use cairn_report::{ExitStatus, Failure, KeyLoop, duration_in_words, plural, precise_time};
use cairn_undo::key_streams::{CONCURRENT_KEYS, Keys, is_marker, pages};
use cairn_undo::object_versions::{VersionsOf, delete_marker, listed_version};
use clap::{ArgGroup, Args};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use super::COMPLIANCE_CONSEQUENCE;
use crate::arguments::time_parser::{parse_future_time, parse_lock_span};
use crate::connection::QueryArguments;
use crate::names::{Name, Role, resolve};
use crate::output::{Progress, console};

/// The first time that the masters refuse, in milliseconds since 1970.
const YEAR_10000_MS: u64 = 253_402_300_800_000;

/// Arguments of `cairn retain`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn retain backups/monday.tar --compliance 90d --yes\n  \
    cairn retain backups/monday.tar --version-id v000000000001a400 --hold\n  \
    cairn retain -r backups --governance 2031-05-01")]
#[command(group = ArgGroup::new("change").required(true))]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub(crate) struct RetainArguments {
    /// File in a bucket with object lock; with -r, a directory
    key: String,

    /// Version to change, from `cairn versions` [default: the current one]
    #[arg(long, value_name = "ID")]
    version_id: Option<VersionId>,

    /// Change all current and noncurrent versions under KEY/, but shorten a retention only for --governance or
    /// --no-retention with --bypass-governance
    #[arg(short, long, conflicts_with = "version_id")]
    recursive: bool,

    /// Lock the version for a span from now (90d) or until a local time (2031-05-01); --bypass-governance overrides
    /// such a lock
    #[arg(long, value_name = "END", value_parser = parse_end, group = "change")]
    governance: Option<End>,

    /// Like --governance, but not even an administrator can delete the version earlier
    #[arg(long, value_name = "END", value_parser = parse_end, group = "change")]
    compliance: Option<End>,

    /// Remove a governance retention, together with --bypass-governance
    #[arg(long, group = "change")]
    no_retention: bool,

    /// Place a legal hold, which locks the version until it is released
    #[arg(long, group = "change")]
    hold: bool,

    /// Release the legal hold; a retention stays
    #[arg(long, group = "change")]
    release: bool,

    /// Allow shortening or removing a governance retention, or changing it to compliance
    #[arg(long, conflicts_with_all = ["hold", "release"])]
    bypass_governance: bool,

    /// Confirm --compliance
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    query: QueryArguments,
}

/// The end of a retention.
#[derive(Debug, Clone, Copy)]
enum End {
    After(Duration),
    /// Measured from 1970.
    At(Duration),
}

/// The output of `retain --json`.
#[derive(Debug, Default, Serialize)]
struct RetainReport {
    /// The end of the requested retention; null for other changes.
    until: Option<String>,
    changed_versions: u64,
    /// Versions that already had at least this retention, or this state of the hold.
    skipped_versions: u64,
    failed_versions: u64,
}

impl RetainArguments {
    pub(crate) fn subject(&self) -> String {
        format!("retain {}", console::name_in_message(&self.key))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let name = resolve(&mut self.query.cluster, &self.key, Role::Entry).await?;
        let key = Key::try_from(if self.recursive { name.prefix() } else { name.text() })?;
        if is_marker(&key) && !self.recursive && self.version_id.is_none() {
            return Err(Failure::usage("the lock of a directory does not cover its files; add -r"));
        }
        self.query.cluster.with_client("retain", async |client| Box::pin(self.retain(client, &name, &key)).await).await
    }

    async fn retain(&self, client: &Client, name: &Name, key: &Key) -> Result<ExitStatus, Failure> {
        let retention = self.retention(client.cluster_date(key.as_str()).await?.now_ms)?;
        if let Some(End::After(span)) = self.governance.or(self.compliance) {
            console::message(format_args!("The retention ends in {}", duration_in_words(span)));
        }
        let mut report = RetainReport { until: retention.map(|it| precise_time(it.until_ms)), ..Default::default() };
        let (versions, effect) = (self.versions(client, key).await?, self.effect(retention));
        if self.compliance.is_some() && !self.yes {
            check_lockable(client, key).await?;
            return Err(Failure::Unconfirmed(self.preview(versions, retention).await?));
        }
        let mut key_loop = KeyLoop::new(name, "retain", CONCURRENT_KEYS);
        if self.recursive {
            key_loop = key_loop.also_stopping_at(fails_for_every_version);
        }
        let (mut batches, mut progress) = (pages(versions), Progress::counter("versions changed"));
        while let Some(batch) = batches.try_next().await? {
            let change = async |key: &Key, version: ObjectVersion| self.change(client, key, version, retention).await;
            let count = |_: &Key, is_changed: Result<bool, ClientError>| {
                let counter = if is_changed? { &mut report.changed_versions } else { &mut report.skipped_versions };
                *counter += 1;
                Ok::<_, Failure>(())
            };
            key_loop.run(stream::iter(batch), change, count).await?;
            progress.set(report.changed_versions);
        }
        drop(progress);
        report.failed_versions = key_loop.failed_keys();
        if !self.recursive && report.failed_versions > 0 {
            return Ok(key_loop.status());
        }
        self.query.print(&report, || report.text(&effect)).map(|_| key_loop.status())
    }

    /// Describes what `--yes` would do.
    async fn preview(
        &self,
        mut versions: Keys<'_, ObjectVersion>,
        retention: Option<Retention>,
    ) -> Result<String, Failure> {
        let [mut changed, mut governed, mut skipped, mut refused] = [0_u64; 4];
        while let Some((_, version)) = versions.try_next().await? {
            let is_covered = self.is_covered(&version, retention);
            if is_covered && (self.recursive || version.retention() == retention) {
                skipped += 1;
            } else if is_covered || self.longer_in_other_mode(&version, retention).is_some() {
                refused += 1;
            } else {
                changed += 1;
                let is_governed = version.retention().is_some_and(|old| old.mode() == RetentionMode::Governance);
                governed += u64::from(is_governed && version.is_locked && !self.bypass_governance);
            }
        }
        let details = [
            (governed > 0).then(|| format!(", {governed} only with --bypass-governance")),
            (skipped > 0).then(|| format!("; {skipped} would need no change")),
            (refused > 0).then(|| format!("; {refused} would fail because of a longer retention")),
        ];
        let (count, details) = (plural(changed, "version"), details.into_iter().flatten().collect::<String>());
        Ok(format!("{count} would be {}{details}; {COMPLIANCE_CONSEQUENCE}", self.effect(retention)))
    }

    /// Returns whether `version` has at least `retention`, and will keep what it has.
    fn is_covered(&self, version: &ObjectVersion, retention: Option<Retention>) -> bool {
        version.retention().zip(retention).is_some_and(|(old, new)| {
            let stays = old.mode() == RetentionMode::Compliance || (old.mode == new.mode && !self.bypass_governance);
            stays && old.until_ms >= new.until_ms
        })
    }

    /// Returns the retention of `version` if `-r` refuses to replace it: the bypass that a change of the mode needs
    /// would also let the masters shorten it.
    fn longer_in_other_mode(&self, version: &ObjectVersion, retention: Option<Retention>) -> Option<Retention> {
        let (old, new) = version.retention().zip(retention)?;
        (self.recursive && old.mode != new.mode && old.until_ms > new.until_ms).then_some(old)
    }

    /// Returns the requested retention. A span starts at the cluster's date, because a wrong local clock could
    /// otherwise lock a version for years.
    fn retention(&self, now_ms: u64) -> Result<Option<Retention>, Failure> {
        let given = [(RetentionMode::Governance, self.governance), (RetentionMode::Compliance, self.compliance)];
        let Some((mode, end)) = given.into_iter().find_map(|(mode, end)| Some((mode, end?))) else { return Ok(None) };
        let until = match end {
            End::After(span) => Duration::from_millis(now_ms) + span,
            End::At(time) => time,
        };
        let until_ms = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
        if until_ms <= now_ms {
            let now = precise_time(now_ms);
            return Err(Failure::usage(format!("the retention must end after the cluster's current time, {now}")));
        }
        if until_ms >= YEAR_10000_MS {
            return Err(Failure::usage("the retention must end before the year 10000; a time after @ counts seconds"));
        }
        Ok(Some(Retention { mode: mode.into(), until_ms }))
    }

    /// Lists the versions to change. Fails if there are none.
    async fn versions<'a>(&self, client: &'a Client, key: &Key) -> Result<Keys<'a, ObjectVersion>, Failure> {
        if !self.recursive {
            if self.version_id.is_none() && VersionsOf::Key(key.as_str()).all(client).try_next().await?.is_none() {
                return Err(Failure::NotFound("no file has this key; for a directory, add -r".to_owned()));
            }
            let listed = listed_version(client, key, self.version_id).await?;
            if listed.version.is_delete_marker {
                return Err(delete_marker(listed.version.id()));
            }
            return Ok(stream::iter([Ok((listed.key, listed.version))]).boxed());
        }
        let all = VersionsOf::Prefix(key.as_str()).all(client).map_ok(|listed| (listed.key, listed.version));
        let mut lockable = all.try_filter(|(key, version)| {
            ready(!version.is_delete_marker && bucket_of(key.as_str()) != Some(key.as_str()))
        });
        let empty = || {
            Failure::NotFound("the directory has no versions (see cairn versions -r); for a file, omit -r".to_owned())
        };
        let first = lockable.try_next().await?.ok_or_else(empty)?;
        Ok(stream::iter([Ok(first)]).chain(lockable).boxed())
    }

    /// Changes one version. Returns false if it needs no change.
    async fn change(
        &self,
        client: &Client,
        key: &Key,
        version: ObjectVersion,
        retention: Option<Retention>,
    ) -> Result<bool, ClientError> {
        if self.recursive && self.is_covered(&version, retention) {
            return Ok(false);
        }
        if let Some(old) = self.longer_in_other_mode(&version, retention) {
            let (id, end) = (version.id(), precise_time(old.until_ms));
            let why = format!(": {id} is retained until {end}; pass a later end, or shorten it with --version-id");
            return Err(ClientError::from_refusal("change the retention", RefusalCause::VersionLocked.refusal(&why)));
        }
        let (change, differs) = if self.hold || self.release {
            (LockChange::LegalHold(self.hold), version.has_legal_hold() != self.hold)
        } else {
            (LockChange::Retention(retention.unwrap_or_default()), version.retention() != retention)
        };
        let authority = VersionAuthority { bypasses_governance: self.bypass_governance, on_behalf_of: None };
        client.set_object_lock(key, Some(version.id()), change, &authority).await.map_err(|error| match error {
            ClientError::Refused { what, why } if self.recursive && RefusalCause::VersionLocked.labels(&why) => {
                ClientError::Refused { what, why: format!("{why} (version {})", version.id()) }
            }
            error => error,
        })?;
        // The request is sent in any case, because the lock may have changed since the listing.
        Ok(differs)
    }

    fn effect(&self, retention: Option<Retention>) -> String {
        match retention {
            Some(it) => format!("locked until {} ({})", precise_time(it.until_ms), it.mode().name()),
            None if self.hold => "placed under legal hold".to_owned(),
            None if self.release => "released from legal hold".to_owned(),
            None => "released from retention".to_owned(),
        }
    }
}

/// Fails if the bucket of `key` has no object lock. An access key that may not read the bucket's settings passes.
async fn check_lockable(client: &Client, key: &Key) -> Result<(), Failure> {
    if let Some(marker) = bucket_of(key.as_str()) {
        match client.bucket_versioning(&Key::try_from(marker)?).await.map(|bucket| bucket.lock) {
            Ok(Some(_)) | Err(ClientError::AccessDenied { .. }) => return Ok(()),
            Ok(None) | Err(ClientError::KeyNotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let refusal = RefusalCause::NoObjectLock.refusal("; first run cairn versioning BUCKET --lock");
    Err(ClientError::from_refusal("change the retention", refusal).into())
}

/// Returns false for a missing right, because an access key can have rights on only a part of the directory.
fn fails_for_every_version(error: &ClientError) -> bool {
    error.has_cause(RefusalCause::NoObjectLock) || matches!(error, ClientError::InvalidRequest { .. })
}

fn parse_end(text: &str) -> Result<End, String> {
    match parse_future_time(text.trim(), &chrono::Local::now())? {
        Some(time) => Ok(End::At(time.duration_since(UNIX_EPOCH).unwrap_or_default())),
        None => parse_lock_span(text)
            .map(End::After)
            .map_err(|why| format!("expected a span (90d) or a time (2031-05-01): {why}")),
    }
}

impl RetainReport {
    fn text(&self, effect: &str) -> String {
        let done = format!("{} {effect}", plural(self.changed_versions, "version"));
        let skipped = (self.skipped_versions > 0).then(|| format!("{} needed no change", self.skipped_versions));
        let failed = (self.failed_versions > 0).then(|| format!("{} failed", self.failed_versions));
        [Some(done), skipped, failed].into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}
