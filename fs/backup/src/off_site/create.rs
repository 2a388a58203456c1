//! Adds a backup to a target.

mod reusable;

use std::collections::BTreeMap;
use std::time::SystemTime;

use cairn_client::{Client, ClientError};
use cairn_proto::ids::ClusterId;
use cairn_proto::records::Key;
use serde::Serialize;

use super::format::manifest::{FILES_STREAM, FORMAT, Manifest, PACKS_STREAM, PIECES_STREAM, SETTINGS_STREAM};
use super::format::names::{MAX_NUMBER, PARTS, RunId};
use super::packer::Packer;
use super::protocol::{is_confirmed, next_number};
use super::settings::SavedSettings;
use super::storage::{Backup, Damage, Target};
use super::table::temporary_file;
use crate::create::{Copier, CreateReport, save};
use crate::error::BackupError;
use crate::list::format::Header;
use crate::list::saved_version::VersionCounts;
use crate::list::writer::ListWriter;
use crate::scope::Scope;

#[non_exhaustive]
pub struct CreateOptions {
    pub scope: Scope,
    /// The cluster that may continue the backups of another.
    pub switch_to: Option<ClusterId>,
    /// Whether to reuse nothing of earlier backups.
    pub is_full: bool,
    pub started: SystemTime,
}

impl CreateOptions {
    #[must_use]
    pub fn new(scope: Scope, started: SystemTime) -> Self {
        Self { scope, switch_to: None, is_full: false, started }
    }
}

/// A published backup.
#[derive(Serialize)]
#[non_exhaustive]
pub struct Created {
    #[serde(flatten)]
    pub report: CreateReport,
    #[serde(flatten)]
    pub versions: VersionCounts,
    /// Whether the backup has the access keys, quotas and schedules.
    pub settings: bool,
}

impl Target {
    /// Writes a backup. Returns `None`, and publishes nothing, if a prefix or key matches nothing. Calls `on_progress`
    /// with the size of each saved file.
    pub async fn create(
        &self,
        client: &Client,
        options: &CreateOptions,
        on_progress: impl FnMut(u64),
    ) -> Result<Option<Created>, BackupError> {
        let (status, scope, scratch) = (client.status().await?, &options.scope, &std::env::temp_dir());
        let cluster = ClusterId::from_wire(&status.cluster).map_err(|error| ClientError::protocol("master", error))?;
        // The response tells the client the log index.
        client.view().list(&scope.pattern(), None, 1).await?;
        let (run, parent) = self.begin(cluster, client.observed_index(), options).await?;
        self.refuse_own_cluster(client, run).await?;
        let reusable = reusable::find(self, run, parent, options.is_full).await?;

        let (packer, files) = (Packer::new(self, run, reusable), temporary_file()?);
        let mut list = ListWriter::in_file(&files, scratch, &Header::of_cluster(client, cluster, scope).await?)?;
        // The holder of the key to a narrower backup must not learn the secrets of the whole cluster.
        let settings = if *scope == Scope::All { SavedSettings::of(client).await? } else { None };
        let copier = Copier { client, copies: &packer, scope, scratch };
        let Some((report, versions)) = save(&copier, &status, &mut list, self.notify, on_progress).await? else {
            return Ok(None);
        };
        list.publish()?;
        let (pieces, packs) = packer.finish().await?;

        let mut streams = BTreeMap::new();
        let saved_settings = settings.as_ref().map(SavedSettings::to_file).transpose()?.map(|it| (SETTINGS_STREAM, it));
        for (name, file) in
            [(FILES_STREAM, files), (PIECES_STREAM, pieces), (PACKS_STREAM, packs)].into_iter().chain(saved_settings)
        {
            streams.insert(name.to_owned(), self.put_stream(run, name, &file).await?);
        }
        let time = options.started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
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
        let report = CreateReport { backup: self.url(&run.manifest()), ..report };
        Ok(Some(Created { report, versions, settings: settings.is_some() }))
    }

    /// Chooses the run's number and its parent. Fails if the target's backups are of another cluster or scope.
    async fn begin(
        &self,
        cluster: ClusterId,
        log_index: u64,
        options: &CreateOptions,
    ) -> Result<(RunId, Option<Backup>), BackupError> {
        if let Some(named) = options.switch_to.filter(|named| *named != cluster) {
            return Err(self.error(format!(
                "--switch-to names cluster {named}, but the masters belong to cluster {cluster}; check --masters"
            )));
        }
        // A lost backup keeps its number, so that a report of the loss cannot mean a later backup.
        let (receipts, runs) = (self.list(PARTS, RunId::of_receipt).await?, self.runs().await?);
        let number = next_number(runs.iter().chain(&receipts).map(|(run, _)| run.number));
        if number > MAX_NUMBER {
            return Err(self.error(format!("backup {MAX_NUMBER} has the last number; use another prefix")));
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
                return Err(self.error(format!(
                    "the target holds backups of another cluster, {owner}; nothing was changed. Use another prefix, \
                     or restore the files first and then continue here with --switch-to {cluster}"
                )));
            }
            if *scope != options.scope {
                // The status page shows the error of a scheduled run, which saves all keys.
                let scope =
                    if options.scope == Scope::All { "one prefix or key".to_owned() } else { scope.to_string() };
                return Err(self.error(format!(
                    "the target holds backups of {scope}; nothing was changed. Use another prefix of the bucket for {}",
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
    async fn refuse_own_cluster(&self, client: &Client, run: RunId) -> Result<(), BackupError> {
        let name = run.part("probe", 0);
        self.put_sealed(&name, &[]).await?;
        let key = Key::try_from(format!("{}/{}{name}", self.location.bucket, self.location.prefix).as_str())?;
        match client.entry(&key).await {
            Ok(None) | Err(ClientError::AccessDenied { .. }) => Ok(()),
            Ok(Some(_)) => Err(self.error(
                "the bucket is in the cluster that is being backed up, so the backup would be lost with it; set \
                 endpoint to another store",
            )),
            Err(error) => Err(error.into()),
        }
    }

    async fn publish(&self, run: RunId, manifest: &Manifest) -> Result<(), BackupError> {
        let plain = serde_json::to_vec(manifest).expect("the manifest has only text and numbers");
        // A run that is overtaken already would only add a backup that lacks its data.
        let mut runs = self.runs().await?;
        if is_confirmed(run.number, runs.iter().map(|(run, _)| run.number)) {
            if runs.iter().any(|(earlier, _)| earlier.number + 1 == run.number) {
                self.put_sealed(&run.link(), &[]).await?;
            }
            self.put_sealed(&run.manifest(), &plain).await?;
            runs = self.runs().await?;
        }
        if !is_confirmed(run.number, runs.iter().map(|(run, _)| run.number)) {
            return Err(BackupError::NotReady(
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
