//! The arguments of the subcommands of `cairn backup`.

#![expect(clippy::doc_markdown, reason = "the comments are the help, which has no markup")]

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytesize::ByteSize;
use cairn_backup::{Location, RestoreOptions, Retention, Scope, TargetConfig, WantedSettings};
use cairn_proto::ids::ClusterId;
use cairn_proto::records::{Pool, UploadKey};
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
    #[command(flatten)]
    pub(super) target: TargetArguments,

    #[command(flatten)]
    pub(super) scope: ScopeArguments,

    /// After a complete backup, permanently delete all but the newest N complete backups of the same keys; the two
    /// newest always stay
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) keep: Option<u32>,

    /// After a complete backup, permanently delete the backups that are older than TIME, such as 30d or 6months, except
    /// those that --keep keeps
    #[arg(long, value_name = "TIME")]
    pub(super) keep_for: Option<KeepFor>,

    /// Send all data again, instead of reusing that of earlier backups; also accepts a new disk at a scheduled target
    #[arg(long)]
    pub(super) full: bool,

    /// State that a timer repeats this command every TIME: the cluster's health then covers the target, and each
    /// run first checks the earlier backups; needs an administrator
    #[arg(long, value_name = "TIME", value_parser = values::period)]
    pub(super) every: Option<Duration>,

    /// With --every, read a share of the stored data back in each run, so that all is read within TIME; or off
    #[arg(long, value_name = "TIME", value_parser = values::retention, requires = "every")]
    #[arg(default_value = cairn_server::DEFAULT_VERIFICATION_PERIOD)]
    pub(super) verify_within: Duration,

    /// Continue these backups with the cluster that has this id, after a restore to that cluster; the backups of
    /// the old cluster expire as usual
    #[arg(long, value_name = "CLUSTER_ID")]
    pub(super) switch_to: Option<ClusterId>,

    #[command(flatten)]
    pub(super) copying: CopyArguments,
}

/// Arguments of `cairn backup verify`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn backup verify /srv/backup/files")]
pub(super) struct VerifyArguments {
    #[command(flatten)]
    pub(super) target: TargetArguments,

    /// Limit the reads from the target to SIZE per second; 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = values::bandwidth)]
    pub(super) bandwidth: Option<ByteSize>,

    /// Make the check of a scheduled run, and read only the sectors with these bits
    #[arg(long, hide = true)]
    pub(super) sectors: Option<u64>,

    /// The URL of a backup that has existed at the target
    #[arg(long, hide = true, requires = "sectors")]
    pub(super) last_backup: Option<String>,
}

/// Arguments of `cairn backup restore`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent command-line flags")]
#[command(after_help = "Examples:\n  \
    cairn backup restore /srv/backup/files\n  \
    cairn backup restore /srv/backup/files --key photos/a.jpg --overwrite\n  \
    cairn backup restore /srv/backup/files --prefix photos/ --to photos-restored/\n  \
    cairn backup restore s3://vault/site --target-config vault.toml --settings")]
pub(super) struct RestoreArguments {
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

    /// Let an older version become current if the latest is damaged, and restore the readable lines of a damaged
    /// keys-TIME.jsonl, whose keys and attributes may be wrong; the exit code is 1
    #[arg(long, conflicts_with = "overwrite")]
    pub(super) salvage: bool,

    /// Leave the settings of S3 buckets as they are, so that no saved policy or lifecycle rule takes effect
    #[arg(long)]
    pub(super) no_bucket_settings: bool,

    /// Restore only the current files, without version ids, locks, or the versioning of their buckets
    #[arg(long)]
    pub(super) no_versions: bool,

    /// Also restore public ACLs and bucket policies, the access keys, even those that were revoked after the backup,
    /// the queues and all placement rules; without this, a restore of all keys brings back the stricter settings, the
    /// quotas and the snapshot schedules
    #[arg(long)]
    pub(super) settings: bool,

    /// Leave the cluster's settings, quotas and snapshot schedules as they are
    #[arg(long, conflicts_with = "settings")]
    no_settings: bool,

    /// Omit the setting encryption = required, so that a cluster with unencrypted disks accepts the restore
    #[arg(long)]
    allow_unencrypted_disks: bool,

    /// Restore the current files of --prefix or --key under this name instead; makes nothing public, and changes no
    /// setting
    #[arg(long, value_name = "NAME", requires = "ScopeArguments", conflicts_with_all = ["settings", "salvage"])]
    to: Option<String>,

    /// Only write the masters' metadata to this new file, for cairn server recover --backup; needs no cluster
    #[arg(long, value_name = "FILE", conflicts_with_all = ["ScopeArguments", "settings", "overwrite"])]
    pub(super) metadata_to: Option<PathBuf>,

    #[command(flatten)]
    pub(super) copying: CopyArguments,
}

/// Arguments of `cairn backup prune`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn backup prune /srv/backup/files --keep 3\n  \
    cairn backup prune /srv/backup/files --keep 3 --yes")]
pub(super) struct PruneArguments {
    #[command(flatten)]
    pub(super) target: TargetArguments,

    /// Number of complete backups to keep; the two newest always stay
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(required_unless_present_any = ["keep_for", "unfinished"])]
    pub(super) keep: Option<u32>,

    /// Also keep the backups from this time before the newest one, such as 30d or 6months
    #[arg(long, value_name = "TIME")]
    pub(super) keep_for: Option<KeepFor>,

    /// Also delete the data of unfinished runs; a run that is still running then fails
    #[arg(long)]
    pub(super) unfinished: bool,

    /// Permanently delete the old backups; without this flag, only show what would be deleted
    #[arg(long)]
    pub(super) yes: bool,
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

/// The arguments of all commands that open a target.
#[derive(Debug, Args)]
pub(super) struct TargetArguments {
    /// A directory or s3://BUCKET/PREFIX; restore, verify and list also accept one backup from cairn backup list
    #[arg(value_name = "TARGET")]
    pub(super) name: PathBuf,

    /// File with the encryption key, and for an s3:// target with the endpoint and the credentials
    #[arg(long, value_name = "FILE")]
    target_config: Option<PathBuf>,

    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

impl TargetArguments {
    pub(super) fn read(&self) -> Result<TargetConfig, Failure> {
        let location = Location::parse(&self.name, Path::new("")).map_err(Failure::usage)?;
        TargetConfig::read(location, self.target_config.as_deref()).map_err(Failure::usage)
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
    Ok(Retention { count: keep.unwrap_or(1), age: keep_for.map(KeepFor::time).transpose()?, now: SystemTime::now() })
}

impl RestoreArguments {
    /// Returns the options, and the prefix if it is bare. That selects its siblings too, so that a check can find them.
    pub(super) async fn options(&mut self) -> Result<(RestoreOptions, Option<Name>), Failure> {
        let (scope, name) = self.scope.resolve(&mut self.copying).await?;
        let bare = name.filter(|name| !name.has_directory_form());
        let options = RestoreOptions {
            wanted: bare.as_ref().map_or(scope, |name| Scope::Prefix(name.text().to_owned())),
            overwrite: self.overwrite,
            default_layout: self.default_layout,
            salvage: self.salvage,
            no_bucket_settings: self.no_bucket_settings,
            no_versions: self.no_versions,
            settings: match (self.settings, self.no_settings) {
                (true, _) => WantedSettings::All,
                (_, true) => WantedSettings::Nothing,
                _ => WantedSettings::Protection,
            },
            allows_unencrypted_disks: self.allow_unencrypted_disks,
            new_pools: self.new_pools.iter().copied().collect(),
            started: SystemTime::now(),
        };
        Ok((options, bare))
    }

    /// Returns the keys that `--to` renames, and their new start.
    pub(super) async fn relocation(&mut self) -> Result<Option<(Scope, String)>, Failure> {
        let Some(text) = &self.to else { return Ok(None) };
        let from = self.scope.resolve(&mut self.copying).await?.0;
        let role = if matches!(from, Scope::Key(_)) { Role::Entry } else { Role::Prefix };
        let name = resolve(self.copying.cluster_mut(), text, role).await?;
        let to = match &from {
            Scope::Key(key) if !name.may_be_file() => name.key_inside(key)?.to_string(),
            Scope::Key(_) => name.key()?.to_string(),
            _ if name.prefix().is_empty() => return Err(Failure::usage("--to needs a directory below the top level")),
            _ => name.prefix().to_owned(),
        };
        if to.starts_with(UploadKey::ROOT) || to.split('/').any(|name| matches!(name, "." | "..")) {
            return Err(Failure::usage(format!(
                "--to cannot start with {}, or name . or ..; choose another name",
                UploadKey::ROOT
            )));
        }
        Ok(Some((from, to)))
    }
}

fn parse_new_pool(text: &str) -> Result<(Pool, Pool), String> {
    let (old, new) = text.split_once('=').ok_or("write the saved pool and its replacement, as in lab=secure")?;
    let parse = |name: &str| name.parse::<Pool>().map_err(|error| error.to_string());
    Ok((parse(old)?, parse(new)?))
}

/// Arguments of `cairn backup acknowledge` and `cairn backup forget`.
#[derive(Debug, Args)]
pub(super) struct DestinationArguments {
    /// The target, as cairn status shows it
    pub(super) url: String,

    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}
