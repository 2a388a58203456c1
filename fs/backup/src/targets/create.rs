//! Adds a backup to a target.

mod reusable;

use std::collections::BTreeMap;
use std::fs::File;
use std::time::{Duration, SystemTime};

use cairn_client::{Client, ClientError};
use cairn_proto::ids::ClusterId;
use cairn_proto::records::Key;
use cairn_proto::wire::Snapshot;
use cairn_report::Failure;
use serde::Serialize;

use super::contents::Contents;
use super::format::manifest::{
    FILES_STREAM, FORMAT, METADATA_STREAM, Manifest, PACKS_STREAM, PIECES_STREAM, SETTINGS_STREAM,
};
use super::format::names::{MAX_NUMBER, PARTS, RunId};
use super::location::Place;
use super::packer::Packer;
use super::protocol::{is_confirmed, next_number};
use super::save::{CreateReport, save};
use super::storage::{Backup, Target};
use super::store::Damage;
use crate::earlier::{EarlierBackups, list_time};
use crate::list::format::Header;
use crate::restore::administration::SavedSettings;
use crate::scope::Scope;

pub struct CreateOptions {
    pub scope: Scope,
    /// The cluster that may continue the backups of another.
    pub switch_to: Option<ClusterId>,
    /// Whether to reuse nothing of earlier backups.
    pub is_full: bool,
    pub started: SystemTime,
}

const PARTIAL_SCOPE: &str = "only a backup of all keys has them";
const NO_ADMINISTRATOR: &str = "only an administrator's backup has them";
const UNENCRYPTED: &str = "the backup is not encrypted, so it has no secrets; to encrypt, use --target-config";

/// A published backup.
#[derive(Serialize)]
pub struct Created {
    #[serde(flatten)]
    pub report: CreateReport,
    #[serde(flatten)]
    pub contents: Contents,
    pub encrypted: bool,
    /// Whether the backup has the access keys, quotas and schedules.
    pub settings: bool,
}

impl Target {
    /// Writes a backup. Returns `None`, and publishes nothing, if a prefix or key matches nothing. Calls `on_progress`
    /// with the size of each saved file. `metadata` returns a verified backup of the masters, or why it cannot.
    pub async fn create(
        &self,
        client: &Client,
        options: &CreateOptions,
        metadata: impl AsyncFnOnce() -> Result<File, String>,
        on_progress: impl Fn(u64),
    ) -> Result<Option<Created>, Failure> {
        let (status, scope) = (client.status().await?, &options.scope);
        let cluster = ClusterId::from_wire(&status.cluster).map_err(|error| ClientError::protocol("master", error))?;
        // The response tells the client the log index.
        client.view().list(&scope.pattern(), None, 1).await?;
        self.refuse_unencrypted().await?;
        let (series, earlier) = self.series().await?;
        let started = self.follow_other_series((series, &earlier), cluster, options).await?;
        let (run, parent) = self.begin(cluster, client.observed_index(), options).await?;
        self.refuse_own_cluster(client, run).await?;
        let reusable = reusable::find(self, run, parent, options.is_full).await?;

        // The holder of the key to a narrower backup must not learn the secrets of the whole cluster.
        let encrypted = self.is_encrypted();
        let settings = if *scope == Scope::All { SavedSettings::of(client, encrypted).await? } else { None };
        let no_settings =
            settings.is_none().then_some(if *scope == Scope::All { NO_ADMINISTRATOR } else { PARTIAL_SCOPE });
        let no_secrets = no_settings.or((!encrypted).then_some(UNENCRYPTED));
        let metadata = match no_secrets {
            Some(why) => Err(why.to_owned()),
            // Outdated metadata must not displace the backups that have the missing changes.
            None if status.older_state.is_some() => Err("it is outdated until the recovery ends".to_owned()),
            None => metadata().await,
        };
        let mut contents = Contents::new(self.count_snapshots(client, scope).await?);
        contents.add(&["access_keys", "quotas", "snapshot_schedules", "queues"], no_settings);
        contents.add(&["s3_secrets"], no_secrets);
        contents.add(&["metadata"], metadata.as_ref().err().map(String::as_str));

        let packer = Packer::new(self, run, reusable);
        let header = Header::of_cluster(client, cluster, scope).await?;
        let Some((mut report, list)) = save((client, &status), header, &packer, self.notify, &on_progress).await?
        else {
            return Ok(None);
        };
        let (pieces, packs) = packer.finish().await?;
        let mut files = vec![(FILES_STREAM, list.finish()?), (PIECES_STREAM, pieces), (PACKS_STREAM, packs)];
        files.extend(settings.as_ref().map(SavedSettings::to_file).transpose()?.map(|file| (SETTINGS_STREAM, file)));
        match metadata {
            Ok(file) => files.push((METADATA_STREAM, file)),
            Err(_) if no_secrets.is_some() => {}
            Err(why) => {
                (self.notify)(format_args!("backup create: the metadata was not saved: {why}"));
                report.complete = false;
            }
        }
        let mut streams = BTreeMap::new();
        for (name, file) in files {
            streams.insert(name.to_owned(), self.put_stream(run, name, &file).await?);
        }
        let time = started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let manifest = Manifest {
            format: FORMAT,
            cluster: cluster.to_string(),
            scope: scope.clone(),
            time_ms: u64::try_from(time.as_millis()).unwrap_or(u64::MAX),
            complete: report.complete,
            files: report.files,
            bytes: report.bytes,
            streams,
            copy_of: None,
        };
        self.publish(run, &manifest).await?;
        report.backup = self.url(&run.manifest());
        if report.complete && *scope == Scope::All && !earlier.lists.is_empty() {
            (self.notify)(format_args!("backup create: {}", earlier.advice()));
        }
        Ok(Some(Created { report, contents, encrypted, settings: settings.is_some() }))
    }

    /// Counts the snapshots that hold keys of `scope`. Warns of locked ones, whose lost files keep the health critical.
    async fn count_snapshots(&self, client: &Client, scope: &Scope) -> Result<u64, Failure> {
        let mut snapshots: Vec<Snapshot> = client.snapshots().await?;
        snapshots
            .retain(|it| !it.name.is_empty() && !it.prefix_hidden && scope.overlaps(&Scope::Prefix(it.prefix.clone())));
        if let locked @ 1.. = snapshots.iter().filter(|it| it.locked_until_ms.is_some()).count() {
            (self.notify)(format_args!(
                "backup create: this backup omits the files that only snapshots hold, and the cluster has {}; to be \
                 able to repair those files, keep the earlier backups until the locks end",
                cairn_report::plural(locked as u64, "locked snapshot")
            ));
        }
        Ok(snapshots.len() as u64)
    }

    /// Returns the time of the new backup, which follows those of the directory's other series even if the clock has
    /// gone back. Fails if the newest backup of all is in one of them, and is not known to be of `cluster`.
    async fn follow_other_series(
        &self,
        (series, earlier): (Vec<Self>, &EarlierBackups),
        cluster: ClusterId,
        options: &CreateOptions,
    ) -> Result<SystemTime, Failure> {
        let mut newest =
            earlier.lists.first().map(|list| earlier.owner().map(|owner| (list_time(list), owner))).transpose()?;
        if newest.is_none() && series.iter().all(|other| other.location == self.location) {
            return Ok(options.started);
        }
        for target in series {
            let found = target.inventory().await?.into_iter().find_map(|found| found.backup.ok());
            newest = newest.max(found.map(|backup| (backup.manifest.time(), Some(backup.manifest.cluster))));
        }
        match newest {
            Some((_, owner)) if owner != Some(cluster.to_string()) && options.switch_to.is_none() => {
                Err(self.foreign(owner.as_ref(), cluster))
            }
            newest => {
                Ok(newest.map_or(options.started, |(time, _)| options.started.max(time + Duration::from_millis(1))))
            }
        }
    }

    fn foreign(&self, owner: Option<&String>, cluster: ClusterId) -> Failure {
        let fault = match owner {
            Some(owner) => format!("the target holds backups of another cluster, {owner}"),
            None => "the backups of an earlier release may belong to another cluster".to_owned(),
        };
        self.error(format!(
            "{fault}; nothing was changed. Use another target, or restore the files first and then continue here with \
             --switch-to {cluster}"
        ))
    }

    /// Chooses the run's number and its parent. Fails if the target's backups are of another cluster or scope.
    async fn begin(
        &self,
        cluster: ClusterId,
        log_index: u64,
        options: &CreateOptions,
    ) -> Result<(RunId, Option<Backup>), Failure> {
        if let Some(named) = options.switch_to.filter(|named| *named != cluster) {
            return Err(self.error(format!(
                "--switch-to names cluster {named}, but the masters belong to cluster {cluster}; check --masters"
            )));
        }
        // A lost backup keeps its number, so that a report of the loss cannot mean a later backup.
        let (receipts, runs) = (self.list(PARTS, RunId::of_receipt).await?, self.runs().await?);
        let number = next_number(runs.iter().chain(&receipts).map(|(run, _)| run.number));
        if number > MAX_NUMBER {
            return Err(self.error(format!("backup {MAX_NUMBER} has the last number; use another target")));
        }
        let run = RunId { number, log_index, random: rand::random() };
        let is_lost = |run: &RunId| runs.first().is_none_or(|(newest, _)| newest.number < run.number);
        if let Some(lost) = receipts.iter().map(|(run, _)| *run).filter(is_lost).max() {
            self.report_damage(&Damage::Missing(lost.manifest()));
        }
        for (earlier, _) in runs {
            let newest = match self.backup(earlier).await? {
                Ok(backup) => backup,
                Err(damage) => {
                    if let Some(remedy) = damage.local_remedy() {
                        return Err(self.error(format!("{damage}; nothing was changed; {remedy}")));
                    }
                    self.report_damage(&damage);
                    continue;
                }
            };
            let Manifest { cluster: owner, scope, .. } = &newest.manifest;
            if *owner != cluster.to_string() && options.switch_to.is_none() {
                return Err(self.foreign(Some(owner), cluster));
            }
            if *scope != options.scope {
                // The status page shows the error of a scheduled run, which saves all keys.
                let scope =
                    if options.scope == Scope::All { "one prefix or key".to_owned() } else { scope.to_string() };
                return Err(self.error(format!(
                    "the target holds backups of {scope}; nothing was changed. Use another target for {}",
                    options.scope
                )));
            }
            let is_parent = earlier.number + 1 == run.number && newest.key == *self.keys.first();
            return Ok((run, is_parent.then_some(newest)));
        }
        Ok((run, None))
    }

    /// Writes a small object, and fails if it appears in the cluster. Addresses cannot tell that, because a proxy may
    /// lead to the cluster's gateway.
    async fn refuse_own_cluster(&self, client: &Client, run: RunId) -> Result<(), Failure> {
        let Place::Bucket { bucket, prefix } = &self.location.place else { return Ok(()) };
        let name = run.part("probe", 0);
        self.put_sealed(&name, &[]).await?;
        let key = Key::try_from(format!("{bucket}/{prefix}{name}").as_str())?;
        match client.entry(&key).await {
            Ok(None) | Err(ClientError::AccessDenied { .. }) => Ok(()),
            Ok(Some(_)) => {
                let why = "the bucket is in the cluster that is being backed up, so the backup would be lost with it; \
                           set endpoint to another store";
                let left =
                    self.store.delete(&[name]).await.err().map_or_default(|error| format!("; {key} stays: {error}"));
                Err(self.error(format!("{why}{left}")))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Fails if files have been deleted from a directory during the run.
    async fn require_packs(&self, backup: &Backup) -> Result<(), Failure> {
        let listed = self.packs().await?;
        let damage = self.packs_of(backup).await?.map_or_else(Some, |named| {
            named.iter().find(|(id, _)| !listed.contains_key(id)).map(|(id, _)| Damage::Missing(id.object()))
        });
        damage.map_or(Ok(()), |damage| Err(self.error(format!("{damage}, so no backup was made; run it again"))))
    }

    async fn publish(&self, run: RunId, manifest: &Manifest) -> Result<(), Failure> {
        let plain = serde_json::to_vec(manifest).expect("the manifest has only text and numbers");
        // A run that is overtaken already would only add a backup that lacks its data.
        let mut runs = self.runs().await?;
        if is_confirmed(run.number, runs.iter().map(|(run, _)| run.number)) {
            if runs.iter().any(|(earlier, _)| earlier.number + 1 == run.number) {
                self.put_sealed(&run.link(), &[]).await?;
            }
            if self.location.directory().is_some() {
                self.require_packs(&Backup { run, manifest: manifest.clone(), key: self.keys.first().clone() }).await?;
            }
            self.put_sealed(&run.manifest(), &plain).await?;
            runs = self.runs().await?;
        }
        if !is_confirmed(run.number, runs.iter().map(|(run, _)| run.number)) {
            return Err(Failure::NotReady(
                "later runs have finished first, or a prune has ended this one, so data of this backup may have been \
                 deleted; other backups are not affected; run the backup again"
                    .to_owned(),
            ));
        }
        if runs.iter().all(|(listed, _)| *listed != run) {
            return Err(self.error(format!(
                "the target does not list the new object {}; use a store whose listings are consistent",
                run.manifest()
            )));
        }
        self.put_sealed(&run.receipt(), &[]).await
    }
}
