//! The arguments of the subcommands of `cairn backup`.

#![expect(clippy::doc_markdown, reason = "the comments are the help, which has no markup")]

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytesize::ByteSize;
use cairn_backup::{RestoreOptions, Retention, Scope};
use cairn_proto::ids::ClusterId;
use cairn_proto::records::Pool;
use cairn_proto::values;
use cairn_report::{Failure, KeepFor};
use clap::Args;

use crate::connection::{ClusterArguments, CopyArguments};
use crate::names::{Name, Role, resolve, resolve_scope};

/// Arguments of `cairn backup create`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn backup create /srv/backup/files --keep 7\n  \
    cairn backup create /srv/backup/photos --prefix photos/\n  \
    cairn backup create s3://vault/site --target-config vault.toml --keep-for 30d")]
pub(super) struct CreateArguments {
    /// Backup directory, which is created if it is missing, or s3://BUCKET/PREFIX
    #[arg(value_name = "TARGET")]
    pub(super) directory: PathBuf,

    #[command(flatten)]
    pub(super) target: TargetArguments,

    #[command(flatten)]
    pub(super) scope: ScopeArguments,

    /// After a complete backup, permanently delete all but the newest N complete backups of the same keys
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) keep: Option<u32>,

    /// After a complete backup, permanently delete the backups that are older than TIME, such as 30d or 6months, except
    /// those that --keep keeps
    #[arg(long, value_name = "TIME")]
    pub(super) keep_for: Option<KeepFor>,

    /// Send all data to an s3:// target again, instead of reusing that of earlier backups
    #[arg(long, requires = "target_config")]
    pub(super) full: bool,

    /// State that a timer repeats this command every TIME: the cluster's health then covers the s3:// target, and each
    /// run first checks the earlier backups; needs an administrator
    #[arg(long, value_name = "TIME", value_parser = values::period, requires = "target_config")]
    pub(super) every: Option<Duration>,

    /// With --every, read a share of the stored data back in each run, so that all is read within TIME; or off
    #[arg(long, value_name = "TIME", value_parser = values::retention, requires = "every")]
    #[arg(default_value = cairn_server::DEFAULT_VERIFICATION_PERIOD)]
    pub(super) verify_within: Duration,

    /// Continue these backups with the cluster that has this id, after a restore to that cluster; a directory keeps
    /// the backups of the old cluster, and at an s3:// target they expire as usual
    #[arg(long, value_name = "CLUSTER_ID")]
    pub(super) switch_to: Option<ClusterId>,

    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,

    #[command(flatten)]
    pub(super) copying: CopyArguments,
}

/// Arguments of `cairn backup verify`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn backup verify /srv/backup/files")]
pub(super) struct VerifyArguments {
    /// Backup directory, s3://BUCKET/PREFIX, or the URL of one backup there
    #[arg(value_name = "TARGET")]
    pub(super) directory: PathBuf,

    #[command(flatten)]
    pub(super) target: TargetArguments,

    /// Limit the downloads from an s3:// target to SIZE per second; 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = values::bandwidth, requires = "target_config")]
    pub(super) bandwidth: Option<ByteSize>,

    /// Make the check of a scheduled run, and read only the sectors with these bits
    #[arg(long, hide = true, requires = "target_config")]
    pub(super) sectors: Option<u64>,

    /// The URL of a backup that has existed at the target
    #[arg(long, hide = true, requires = "sectors")]
    pub(super) last_backup: Option<String>,

    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

/// Arguments of `cairn backup restore`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent command-line flags")]
#[command(after_help = "Examples:\n  \
    cairn backup restore /srv/backup/files\n  \
    cairn backup restore /srv/backup/files --key photos/a.jpg --overwrite\n  \
    cairn backup restore s3://vault/site --target-config vault.toml --settings")]
pub(super) struct RestoreArguments {
    /// Backup directory or s3://BUCKET/PREFIX, for its newest backup; or the keys-TIME.jsonl file or the URL of one backup
    pub(super) backup: PathBuf,

    #[command(flatten)]
    pub(super) target: TargetArguments,

    #[command(flatten)]
    pub(super) scope: ScopeArguments,

    /// Permanently replace existing files and values that differ, and delete files that the backup records as deleted;
    /// by default they are reported and left unchanged
    #[arg(long)]
    pub(super) overwrite: bool,

    /// Store files in the cluster's default layout instead of their saved layouts
    #[arg(long)]
    pub(super) default_layout: bool,

    /// Restore the placement rules of the pool OLD with the pool NEW; with `default`, omit them, even those with --only
    #[arg(long = "pool", value_name = "OLD=NEW", value_parser = parse_new_pool)]
    new_pools: Vec<(Pool, Pool)>,

    /// Restore the readable lines of a damaged list; keys and attributes may be wrong, and the exit code is 1
    #[arg(long, conflicts_with_all = ["overwrite", "target_config"])]
    pub(super) salvage: bool,

    /// Leave the settings of S3 buckets as they are, so that no saved policy or lifecycle rule takes effect
    #[arg(long)]
    pub(super) no_bucket_settings: bool,

    /// Restore only the current files, without version ids, locks, or the versioning of their buckets
    #[arg(long)]
    pub(super) no_versions: bool,

    /// Also restore the stricter cluster settings and all placement rules, and from an s3:// target the access keys,
    /// quotas, snapshot schedules and queues
    #[arg(long)]
    pub(super) settings: bool,

    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,

    #[command(flatten)]
    pub(super) copying: CopyArguments,
}

/// Arguments of `cairn backup prune`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn backup prune /srv/backup/files --keep 3\n  \
    cairn backup prune /srv/backup/files --keep 3 --yes")]
pub(super) struct PruneArguments {
    /// Backup directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "TARGET")]
    pub(super) directory: PathBuf,

    #[command(flatten)]
    pub(super) target: TargetArguments,

    /// Number of complete backups to keep for each cluster and each prefix or key
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(required_unless_present_any = ["keep_for", "unfinished"])]
    pub(super) keep: Option<u32>,

    /// Also keep the backups from this time before the newest one, such as 30d or 6months
    #[arg(long, value_name = "TIME")]
    pub(super) keep_for: Option<KeepFor>,

    /// Also delete the data of unfinished runs at an s3:// target; a run that is still running then fails
    #[arg(long, requires = "target_config")]
    pub(super) unfinished: bool,

    /// Permanently delete the old backups; without this flag, only show what would be deleted
    #[arg(long)]
    pub(super) yes: bool,

    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

/// Options that select a [`Scope`].
#[derive(Debug, Args)]
pub(super) struct ScopeArguments {
    /// Select only this directory, or with TEXT* the keys that begin with TEXT
    #[arg(long, conflicts_with = "key")]
    prefix: Option<String>,

    /// Select only this file
    #[arg(long)]
    key: Option<String>,
}

impl ScopeArguments {
    /// Returns the selected keys, and their name if that is a prefix.
    pub(super) async fn resolve(&self, copying: &mut CopyArguments) -> Result<(Scope, Option<Name>), Failure> {
        if let Some(text) = &self.key {
            let key = resolve(copying.cluster_mut(), text, Role::Entry).await?.key()?;
            return Ok((Scope::Key(key.to_string()), None));
        }
        let name = resolve_scope(copying.cluster_mut(), self.prefix.as_deref()).await?;
        Ok((if name.prefix().is_empty() { Scope::All } else { Scope::Prefix(name.prefix().to_owned()) }, Some(name)))
    }
}

/// The option that every command needs for an `s3://` target.
#[derive(Debug, Args)]
pub(super) struct TargetArguments {
    /// File with the endpoint, the credentials and the encryption key of an s3:// target
    #[arg(long, value_name = "FILE")]
    target_config: Option<PathBuf>,
}

impl TargetArguments {
    /// Returns the configuration file if `place` is a target, or `None` if it is a directory.
    pub(super) fn config_for(&self, place: &Path) -> Result<Option<&Path>, Failure> {
        let text = place.to_string_lossy();
        let is_scheme =
            |scheme: &str| !scheme.is_empty() && scheme.chars().all(|letter| letter.is_ascii_alphanumeric());
        match (text.split_once("://").filter(|(scheme, _)| is_scheme(scheme)), self.target_config.as_deref()) {
            (None, None) if text.starts_with("s3:") => Err(Failure::usage(
                "a target has the form s3://BUCKET/PREFIX; for a directory of that name, start the path with ./",
            )),
            (None, None) => Ok(None),
            (Some(("s3", _)), Some(config)) => Ok(Some(config)),
            (Some(("s3", _)), None) => Err(Failure::usage(
                "an s3:// target needs --target-config FILE; for a directory of that name, start the path with ./",
            )),
            (Some(_), _) => Err(Failure::usage(
                "a backup is in a directory or at s3://BUCKET/PREFIX; for a directory of that name, start the path with ./",
            )),
            (None, Some(_)) => Err(Failure::usage("--target-config needs a target of the form s3://BUCKET/PREFIX")),
        }
    }
}

impl CreateArguments {
    /// Returns the retention if `--keep` or `--keep-for` is given, or the reason that it must delete nothing.
    pub(super) fn retention(&self) -> Option<Result<Retention, String>> {
        (self.keep.is_some() || self.keep_for.is_some()).then(|| retention(self.keep, self.keep_for.as_ref()))
    }
}

impl PruneArguments {
    /// Keeps every backup if only `--unfinished` is given.
    pub(super) fn retention(&self) -> Result<Retention, Failure> {
        let keep = self.keep.or(self.keep_for.is_none().then_some(u32::MAX));
        retention(keep, self.keep_for.as_ref()).map_err(|why| Failure::usage(format!("nothing was deleted: {why}")))
    }
}

/// The newest backup is always kept.
fn retention(keep: Option<u32>, keep_for: Option<&KeepFor>) -> Result<Retention, String> {
    Ok(Retention::new(keep.unwrap_or(1), keep_for.map(KeepFor::time).transpose()?, SystemTime::now()))
}

impl RestoreArguments {
    /// Returns the options, and the prefix if it is bare. That selects its siblings too, so that a check can find them.
    pub(super) async fn options(&mut self) -> Result<(RestoreOptions, Option<Name>), Failure> {
        let Self { overwrite, default_layout, salvage, no_bucket_settings, .. } = *self;
        let (scope, name) = self.scope.resolve(&mut self.copying).await?;
        let (bare, started) = (name.filter(|name| !name.has_directory_form()), SystemTime::now());
        let wanted = bare.as_ref().map_or(scope, |name| Scope::Prefix(name.text().to_owned()));
        let new_pools = self.new_pools.iter().copied().collect();
        Ok((
            RestoreOptions { wanted, overwrite, default_layout, salvage, no_bucket_settings, new_pools, started },
            bare,
        ))
    }
}

fn parse_new_pool(text: &str) -> Result<(Pool, Pool), String> {
    let (old, new) = text.split_once('=').ok_or("write the saved pool and its replacement, as in lab=secure")?;
    let parse = |name: &str| name.parse::<Pool>().map_err(|error| error.to_string());
    Ok((parse(old)?, parse(new)?))
}

/// Arguments of `cairn backup list`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn backup list s3://vault/site --target-config vault.toml")]
pub(super) struct ListArguments {
    /// The target, as s3://BUCKET/PREFIX
    pub(super) url: PathBuf,

    #[command(flatten)]
    pub(super) target: TargetArguments,

    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

/// Arguments of `cairn backup forget`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn backup forget s3://vault/site")]
pub(super) struct ForgetArguments {
    /// The target, as cairn status shows it
    pub(super) url: String,

    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

/// Arguments of `cairn backup acknowledge`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn backup acknowledge s3://vault/site")]
pub(super) struct AcknowledgeArguments {
    /// The target, as cairn status shows it
    pub(super) url: String,

    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}
