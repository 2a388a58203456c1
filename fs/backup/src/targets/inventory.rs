//! Lists the backups of a target.

use std::cmp::Reverse;
use std::time::SystemTime;

use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use super::format::manifest::{METADATA_STREAM, SETTINGS_STREAM};
use super::format::names::{PARTS, RunId};
use super::storage::{Backup, CONCURRENT_REQUESTS, Target};
use super::store::{Damage, Listed};
use crate::earlier::list_time;
use crate::list::format::Record;
use crate::list::reader::ListInfo;
use crate::scope::Scope;

/// A manifest at the target.
pub(super) struct Found {
    pub(super) run: RunId,
    /// The start of the run, or the target's time of an unreadable manifest.
    pub(super) time: SystemTime,
    pub(super) backup: Result<Backup, Damage>,
}

/// One line of `backup list`.
#[derive(Debug, Serialize)]
pub struct ListedBackup {
    pub backup: String,
    #[serde(with = "humantime_serde")]
    pub time: SystemTime,
    /// `None` if the manifest is unreadable.
    pub scope: Option<Scope>,
    pub files: u64,
    pub bytes: u64,
    pub complete: bool,
    pub settings: bool,
    pub metadata: bool,
    /// The reason that the manifest is unreadable.
    pub damage: Option<String>,
}

impl Target {
    /// Reads the manifests of all backups, or of the one that the URL names, newest first. Fails if there is none.
    pub(super) async fn inventory(&self) -> Result<Vec<Found>, Failure> {
        self.read_manifests(self.selected_runs().await?).await
    }

    pub(super) async fn read_manifests(&self, runs: Vec<(RunId, SystemTime)>) -> Result<Vec<Found>, Failure> {
        let read = async |(run, modified): (RunId, SystemTime)| {
            let backup = self.backup(run).await?;
            Ok::<_, Failure>(Found { run, time: backup.as_ref().map_or(modified, |it| it.manifest.time()), backup })
        };
        let found: Vec<Found> = stream::iter(runs).map(read).buffered(CONCURRENT_REQUESTS).try_collect().await?;
        if let Some(Err(damage)) = found.first().map(|newest| &newest.backup)
            && let Some(remedy) = damage.local_remedy()
            && found.iter().all(|found| found.backup.is_err())
        {
            return Err(self.error(format!("{damage}; {remedy}")));
        }
        Ok(found)
    }

    /// Returns all runs, or the one that the URL names, newest first. Fails if there is none.
    ///
    /// They include the newest runs whose manifests the target has lost, because no prune deletes those.
    pub(super) async fn selected_runs(&self) -> Result<Vec<(RunId, SystemTime)>, Failure> {
        // A manifest is stored before its receipt, so the later listing has it.
        let (mut lost, runs) = (self.list(PARTS, RunId::of_receipt).await?, self.runs().await?);
        lost.retain(|(run, _)| runs.first().is_none_or(|(newest, _)| run > newest));
        lost.sort_by_key(|(run, _)| Reverse(*run));
        self.select(lost.into_iter().chain(runs))
    }

    /// Returns whether a prune has deleted the manifest of `run`.
    pub(super) async fn has_expired(&self, run: RunId) -> Result<bool, Failure> {
        let runs = self.runs().await?;
        Ok(runs.iter().all(|(listed, _)| *listed != run) && runs.iter().any(|(listed, _)| listed.number > run.number))
    }

    pub(super) fn select(
        &self,
        runs: impl IntoIterator<Item = (RunId, Listed)>,
    ) -> Result<Vec<(RunId, SystemTime)>, Failure> {
        let runs = runs.into_iter().map(|(run, listed)| (run, listed.modified));
        let runs: Vec<_> = runs.filter(|(run, _)| self.location.backup.is_none_or(|named| named == *run)).collect();
        match self.location.backup {
            _ if !runs.is_empty() => Ok(runs),
            Some(named) => Err(self.error(format!("{} does not exist; see cairn backup list", named.manifest()))),
            None => Err(self.error("the target has no finished backup; check its name, or run cairn backup create")),
        }
    }

    /// Returns the backups of all series, newest first. Fails if there is none.
    pub async fn backups(&self) -> Result<Vec<ListedBackup>, Failure> {
        let ((series, earlier), mut backups) = (self.series().await?, Vec::new());
        for target in &series {
            for Found { run, time, backup } in target.inventory().await? {
                let manifest = backup.as_ref().ok().map(|backup| &backup.manifest);
                let has = |stream| manifest.is_some_and(|it| it.streams.contains_key(stream));
                backups.push(ListedBackup {
                    backup: target.url(&run.manifest()),
                    time,
                    scope: manifest.map(|it| it.scope.clone()),
                    files: manifest.map_or(0, |it| it.files),
                    bytes: manifest.map_or(0, |it| it.bytes),
                    complete: manifest.is_some_and(|it| it.complete),
                    settings: has(SETTINGS_STREAM),
                    metadata: has(METADATA_STREAM),
                    damage: backup.as_ref().err().map(ToString::to_string),
                });
            }
        }
        for path in &earlier.lists {
            let (list, mut files, mut bytes) = (ListInfo::read(path), 0, 0);
            for record in list.records()? {
                if let Record::File(file) = record {
                    (files, bytes) = (files + 1, file.size.saturating_add(bytes));
                }
            }
            backups.push(ListedBackup {
                time: list_time(path),
                scope: Some(list.scope().clone()),
                files,
                bytes,
                complete: !list.is_partial && list.damage.is_none(),
                settings: false,
                metadata: false,
                backup: list.name,
                damage: list.damage,
            });
        }
        // The order within one series does not depend on clocks.
        if series.len() > 1 || !earlier.lists.is_empty() {
            backups.sort_by_key(|backup| Reverse(backup.time));
        }
        Ok(backups)
    }

    /// Fails if a run could not list the target, or lacks the key of its newest backup. Writes nothing.
    pub async fn check_access(&self) -> Result<(), Failure> {
        let Some((newest, _)) = self.runs().await?.into_iter().next() else { return Ok(()) };
        let refusal =
            self.backup(newest).await?.err().and_then(|damage| Some(format!("{damage}; {}", damage.local_remedy()?)));
        refusal.map_or(Ok(()), |why| Err(self.error(why)))
    }
}
