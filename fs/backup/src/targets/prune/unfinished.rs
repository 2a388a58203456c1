//! Deletes the data of runs that have failed or are still running.
//!
//! Nothing at the target shows that such a run has ended, and a later one resumes with its packs. Only a manifest with
//! a higher number stops the runs of every release. A copy of the newest backup is one that all of them can read.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use cairn_report::Failure;

use super::lost_numbers;
use crate::targets::format::cipher::{HEADER_BYTES, OVERHEAD_BYTES};
use crate::targets::format::manifest::Manifest;
use crate::targets::format::names::{MAX_NUMBER, PACKS, PARTS, RunId};
use crate::targets::protocol::{closing_number, is_closed};
use crate::targets::retention::{PruneReport, Retention};
use crate::targets::storage::{Backup, Target};
use crate::targets::store::Damage;

/// The size of a part without contents, with its header. Such parts are not worth ending a run for.
const EMPTY_PART_BYTES: u64 = (HEADER_BYTES + OVERHEAD_BYTES) as u64;

impl Target {
    /// Counts the objects that only [`Self::discard_unfinished`] would delete.
    pub async fn unfinished(&self) -> Result<PruneReport, Failure> {
        let (packs, parts) = (self.packs().await?, self.listed_parts().await?);
        let listed: BTreeSet<RunId> = self.runs().await?.into_iter().map(|(run, _)| run).collect();
        let (highest, lost) = (listed.last().map_or(0, |run| run.number), lost_numbers(&parts, &listed));
        let newest = listed.iter().filter(|run| run.number == highest).copied().collect();
        let needed = self.needed_packs(&newest).await?.map_err(|damage| self.cannot_discard(&damage))?;
        let packs = packs.iter().filter(|(id, _)| !needed.contains(id)).map(|(id, pack)| (id.run, pack.size));
        let sizes: Vec<u64> = packs
            .chain(parts.iter().filter_map(|(name, part)| Some((RunId::of_part(name)?, part.size))))
            .filter(|(_, size)| *size > EMPTY_PART_BYTES)
            .filter(|(run, _)| !is_closed(run.number, highest) && !listed.contains(run) && !lost.contains(&run.number))
            .map(|(_, size)| size)
            .collect();
        Ok(PruneReport { blobs: sizes.len() as u64, bytes: sizes.iter().sum(), ..PruneReport::default() })
    }

    /// Makes all unfinished runs fail, and deletes their data. Expires no backup.
    pub async fn discard_unfinished(&self) -> Result<PruneReport, Failure> {
        self.refuse_only_unfinished().await?;
        if self.unfinished().await?.blobs > 0 {
            self.copy_newest().await?;
        }
        self.prune(Retention { count: u32::MAX, age: None, now: UNIX_EPOCH }, true).await
    }

    /// Fails if the target has packs but no backup, so that there is nothing to copy.
    pub(in crate::targets) async fn refuse_only_unfinished(&self) -> Result<(), Failure> {
        if self.runs().await?.is_empty() && !self.packs().await?.is_empty() {
            if !self.list(PARTS, RunId::of_receipt).await?.is_empty() {
                return Err(self.error("nothing was deleted: the target has lost its lists; see cairn backup verify"));
            }
            return Err(self.error(format!(
                "no run has finished with the data in {}, with which the next one resumes; to free that space, delete \
                 only the objects there, while no backup runs",
                self.url(PACKS)
            )));
        }
        Ok(())
    }

    fn cannot_discard(&self, damage: &Damage) -> Failure {
        let remedy = damage.local_remedy().unwrap_or("restore that object at the target, or make a new backup");
        self.error(format!("the data of unfinished runs stays: {damage}; {remedy}"))
    }

    async fn copy_newest(&self) -> Result<(), Failure> {
        let newest = self.selected_runs().await?[0].0;
        let backup = self.backup(newest).await?.map_err(|damage| self.cannot_discard(&damage))?;
        // The log index 0 sorts the copy below every run with its number.
        let copy = RunId { number: closing_number(newest.number), log_index: 0, random: rand::random() };
        if copy.number > MAX_NUMBER {
            return Err(self.error(format!("{} has the last number; use another prefix", newest.manifest())));
        }
        let mut written = Vec::new();
        if let Err(error) = self.copy_parts(&backup, copy, &mut written).await {
            self.store.delete(&written).await?;
            return Err(error);
        }
        let copy_of = backup.manifest.copy_of.clone().or_else(|| Some(newest.to_string()));
        let plain = serde_json::to_vec(&Manifest { copy_of, ..backup.manifest.clone() });
        self.put_like(&backup, &copy.manifest(), &plain.expect("the manifest has only text and numbers")).await
    }

    /// Copies the streams of `backup`, and fails unless it is still the newest afterwards.
    async fn copy_parts(&self, backup: &Backup, copy: RunId, written: &mut Vec<String>) -> Result<(), Failure> {
        for (stream, count) in &backup.manifest.streams {
            for index in 0..*count {
                let read = self.get_sealed(&backup.run.part(stream, index)).await?;
                let ((_, plain), name) =
                    (read.map_err(|damage| self.cannot_discard(&damage))?, copy.part(stream, index));
                self.put_like(backup, &name, &plain).await.map_err(|error| {
                    if !self.was_full() || !matches!(error, Failure::Backup { .. }) {
                        return error;
                    }
                    self.error(format!(
                        "the data of unfinished runs stays, because the target refuses a copy of the newest backup's \
                         list; add space for that list, or prune with a lower --keep; or, while no backup runs, \
                         delete the objects that start with {}",
                        self.url(&format!("{PACKS}/{:010}-", backup.run.number + 1))
                    ))
                })?;
                written.push(name);
            }
        }
        if self.runs().await?.first().is_none_or(|(newest, _)| *newest != backup.run) {
            return Err(Failure::NotReady("a run has finished during the prune; repeat the command".to_owned()));
        }
        Ok(())
    }

    /// Stores an object with the key of `backup`, which is also that of its packs.
    async fn put_like(&self, backup: &Backup, name: &str, plain: &[u8]) -> Result<(), Failure> {
        self.store.put(name, vec![backup.key.seal_object(name, plain).into()]).await.map(drop)
    }

    /// Returns whether `backup` is a copy, and a run that is newer than its original succeeded just before it.
    pub(in crate::targets) async fn is_outdated_copy(&self, backup: &Backup) -> Result<bool, Failure> {
        let Some(original) = backup.manifest.copy_of.as_ref().and_then(|run| run.parse::<RunId>().ok()) else {
            return Ok(false);
        };
        Ok(self.list(PARTS, RunId::of_receipt).await?.iter().any(|(run, _)| original < *run && *run < backup.run))
    }
}
