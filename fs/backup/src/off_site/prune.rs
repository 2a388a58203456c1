//! Deletes a target's expired backups, and the objects that only they need.

use std::collections::{BTreeSet, HashMap, HashSet};

use futures_util::{StreamExt, stream};

use super::damage_notes::DamageNotes;
use super::format::manifest::PackRecord;
use super::format::names::{PARTS, PackId, RunId};
use super::inventory::Found;
use super::protocol::first_kept;
use super::s3::Listed;
use super::storage::{Backup, CONCURRENT_REQUESTS, Fetched, Target, intact};
use super::vanished::witnesses_of;
use crate::error::BackupError;
use crate::prune::{PruneReport, Retention};

impl Target {
    /// Finds the expired backups and the unneeded objects, which the report counts as blobs. Removes them if `deletes`
    /// is set. Writes nothing, so it works at a full target.
    pub async fn prune(&self, retention: Retention, deletes: bool) -> Result<PruneReport, BackupError> {
        let found = self.read_manifests(self.select(self.runs().await?)?).await?;
        let packs = self.packs().await?;
        let parts = self.list(PARTS, |name| Some((RunId::of_object(name)?, format!("{PARTS}/{name}")))).await?;
        let retained = self.lowest_retained(&found, retention, &packs, &parts).await?;
        let first = first_kept(retained, found.iter().map(|found| found.run.number));

        // A listing is not atomic. Only one that starts after the highest number was seen has every confirmed backup.
        let (expired, kept): (BTreeSet<RunId>, BTreeSet<RunId>) =
            self.runs().await?.into_iter().map(|(run, _)| run).partition(|run| run.number < first);
        if let Some(Found { run, .. }) = found.iter().find(|it| it.run.number >= first && !kept.contains(&it.run)) {
            let why = format!(
                "nothing was deleted: the target has stopped listing {}; repeat the command, and check the target \
                 unless another prune was running",
                run.manifest()
            );
            return Err(BackupError::NotReady(why));
        }
        let needed = self.needed_packs(kept).await?.map_err(|damage| {
            let remedy = damage.local_remedy().unwrap_or("restore it, or delete that backup's object under lists/");
            self.error(format!("nothing was deleted: {damage}, so the data of its backup is unknown; {remedy}"))
        })?;
        let witnesses = witnesses_of(&expired, parts.iter().map(|((_, name), _)| name));
        let packs = packs.into_iter().filter(|(id, _)| id.run.number < first && !needed.contains(id));
        let parts =
            parts.into_iter().filter(|((run, _), _)| run.number < first).map(|((_, name), listed)| (name, listed));
        let (unneeded, listed): (Vec<String>, Vec<Listed>) =
            packs.map(|(id, listed)| (id.object(), listed)).chain(parts).unzip();

        let manifests: Vec<String> = expired.into_iter().rev().map(RunId::manifest).collect();
        if deletes {
            self.delete(&witnesses).await?;
            // Manifests go first, so that a crash leaves no backup without its data.
            self.delete(&manifests).await?;
            self.delete(&unneeded).await?;
        }
        Ok(PruneReport {
            backups: manifests.iter().map(|name| self.url(name)).collect(),
            blobs: unneeded.len() as u64,
            bytes: listed.iter().map(|listed| listed.size).sum(),
            removed: deletes,
        })
    }

    /// Returns the lowest number that has not expired. Only a complete backup whose objects all exist expires others.
    async fn lowest_retained(
        &self,
        found: &[Found],
        retention: Retention,
        packs: &HashMap<PackId, Listed>,
        parts: &[((RunId, String), Listed)],
    ) -> Result<u64, BackupError> {
        let parts: HashSet<&String> = parts.iter().map(|((_, name), _)| name).collect();
        let has_parts = |backup: &Backup| {
            let has_all = |(stream, count): (&String, &u32)| {
                (0..*count).all(|index| parts.contains(&backup.run.part(stream, index)))
            };
            backup.manifest.streams.iter().all(has_all)
        };
        let notes = DamageNotes::list(self).await?;
        let is_usable = |(id, record): &(PackId, PackRecord)| {
            packs.get(id).is_some_and(|it| it.size == record.size && notes.damage_of(&id.object(), it).is_none())
        };
        let (mut newer, mut lowest) = (Vec::new(), u64::MAX);
        for Found { run, time, backup } in found {
            if retention.expires(*time, &newer) {
                continue;
            }
            lowest = run.number;
            if let Ok(backup) = backup
                && !retention.is_satisfied_by(newer.len())
                && backup.manifest.complete
                && has_parts(backup)
                && let Ok(named) = self.packs_of(backup).await?
                && named.iter().all(is_usable)
            {
                newer.push(*time);
            }
        }
        Ok(lowest)
    }

    async fn needed_packs(&self, kept: BTreeSet<RunId>) -> Fetched<HashSet<PackId>> {
        let read = async |run| self.packs_of(&intact!(self.backup(run).await)).await;
        let (mut named, mut needed) =
            (stream::iter(kept).map(read).buffer_unordered(CONCURRENT_REQUESTS), HashSet::new());
        while let Some(packs) = named.next().await {
            needed.extend(intact!(packs).into_iter().map(|(id, _)| id));
        }
        Ok(Ok(needed))
    }
}
