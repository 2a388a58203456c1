//! Deletes a target's expired backups, and the objects that only they need.

mod unfinished;

use std::collections::{BTreeSet, HashMap, HashSet};

use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, future, stream};

use super::damage_notes::DamageNotes;
use super::format::manifest::PackRecord;
use super::format::names::{PackId, RunId};
use super::inventory::Found;
use super::protocol::{first_kept, is_closed};
use super::storage::{Backup, CONCURRENT_REQUESTS, Target};
use super::store::{Fetched, Listed, intact};
use super::vanished::witnesses_of;
use crate::targets::retention::{PruneReport, Retention};

impl Target {
    /// Finds the expired backups and the unneeded objects, which the report counts as blobs. Removes them if `deletes`
    /// is set. Writes nothing, so it works at a full target.
    pub async fn prune(&self, retention: Retention, deletes: bool) -> Result<PruneReport, Failure> {
        let runs = self.runs().await?;
        if runs.is_empty() {
            self.refuse_only_unfinished().await?;
        }
        let found = self.read_manifests(self.select(runs)?).await?;
        let packs = self.packs().await?;
        let parts = self.listed_parts().await?;
        let retained = self.lowest_retained(&found, retention, &packs, &parts).await?;
        let mut first = first_kept(retained, found.iter().map(|found| found.run.number));
        // A lost backup restores nothing, and its manifest may return and need the packs of the one before.
        let lost = lost_numbers(&parts, &found.iter().map(|found| found.run).collect());
        while first > 0 && lost.contains(&first) {
            first -= 1;
        }

        // A listing is not atomic. Only one that starts after the highest number was seen has every confirmed backup.
        let (mut expired, mut kept): (BTreeSet<RunId>, BTreeSet<RunId>) =
            self.runs().await?.into_iter().map(|(run, _)| run).partition(|run| run.number < first);
        if let Some(Found { run, .. }) = found.iter().find(|it| it.run.number >= first && !kept.contains(&it.run)) {
            let why = format!(
                "nothing was deleted: the target has stopped listing {}; repeat the command, and check the target \
                 unless another prune was running",
                run.manifest()
            );
            return Err(Failure::NotReady(why));
        }
        for copy in repeated_copies(&found) {
            expired.extend(kept.take(&copy));
        }
        let (highest, lost) = (found[0].run.number, lost_numbers(&parts, &kept));
        let is_abandoned =
            |run: &RunId| is_closed(run.number, highest) && !kept.contains(run) && !lost.contains(&run.number);
        let is_unused = |run: &RunId| run.number < first || is_abandoned(run);
        let needed = self.needed_packs(&kept).await?.map_err(|damage| {
            let remedy = damage.local_remedy().unwrap_or("restore it, or delete that backup's object under lists/");
            self.error(format!("nothing was deleted: {damage}, so the data of its backup is unknown; {remedy}"))
        })?;
        let witnesses = witnesses_of(&expired, parts.keys());
        let packs = packs.into_iter().filter(|(id, _)| is_unused(&id.run) && !needed.contains(id));
        let parts = parts.into_iter().filter(|(name, _)| RunId::of_part(name).is_some_and(|run| is_unused(&run)));
        let (unneeded, listed): (Vec<String>, Vec<Listed>) =
            packs.map(|(id, listed)| (id.object(), listed)).chain(parts).unzip();

        let manifests: Vec<String> = expired.into_iter().rev().map(RunId::manifest).collect();
        if deletes {
            self.store.delete(&witnesses).await?;
            // Manifests go first, so that a crash leaves no backup without its data.
            self.store.delete(&manifests).await?;
            self.store.delete(&unneeded).await?;
        }
        Ok(PruneReport {
            backups: manifests.iter().map(|name| self.url(name)).collect(),
            blobs: unneeded.len() as u64,
            bytes: listed.iter().map(|listed| listed.size).sum(),
            removed: deletes,
        })
    }

    /// Returns the lowest number that has not expired. Only a complete backup whose objects all exist expires others,
    /// and no copy of one.
    async fn lowest_retained(
        &self,
        found: &[Found],
        retention: Retention,
        packs: &HashMap<PackId, Listed>,
        parts: &HashMap<String, Listed>,
    ) -> Result<u64, Failure> {
        let notes = DamageNotes::list(self).await?;
        let is_usable = |(id, record): &(PackId, PackRecord)| {
            packs.get(id).is_some_and(|it| it.size == record.size && notes.damage_of(&id.object(), it).is_none())
        };
        let (mut newer, mut lowest, may_expire) = (Vec::new(), u64::MAX, retention.is_satisfied_by(found.len() - 1));
        for Found { run, time, backup } in found {
            if retention.expires(*time, &newer) {
                continue;
            }
            lowest = run.number;
            if let Ok(backup) = backup
                && !retention.is_satisfied_by(newer.len())
                && backup.manifest.complete
                && backup.manifest.copy_of.is_none()
                && backup.parts().all(|part| parts.contains_key(&part))
                && let Ok(named) = self.packs_of(backup).await?
                && named.iter().all(is_usable)
                && (!newer.is_empty() || !may_expire || self.has_intact_packs(&named, packs).await?)
            {
                newer.push(*time);
            }
        }
        Ok(lowest)
    }

    /// Reads the `named` packs that have no ETag, because nothing else at their store would notice damage.
    async fn has_intact_packs(
        &self,
        named: &[(PackId, PackRecord)],
        packs: &HashMap<PackId, Listed>,
    ) -> Result<bool, Failure> {
        let unknown = named.iter().filter(|(id, _)| packs.get(id).is_some_and(|listed| listed.etag.is_none()));
        let checks = stream::iter(unknown).map(|(id, _)| self.check_pack(*id)).buffer_unordered(CONCURRENT_REQUESTS);
        let Some(damage) = checks.try_filter_map(|checked| future::ok(checked.err())).try_next().await? else {
            return Ok(true);
        };
        (self.notify)(format_args!("backup prune: {damage}, so its backup expires no other; make a new backup"));
        Ok(false)
    }

    async fn needed_packs(&self, kept: &BTreeSet<RunId>) -> Fetched<HashSet<PackId>> {
        let read = async |run| self.packs_of(&intact!(self.backup(run).await)).await;
        let (mut named, mut needed) =
            (stream::iter(kept.iter().copied()).map(read).buffer_unordered(CONCURRENT_REQUESTS), HashSet::new());
        while let Some(packs) = named.next().await {
            needed.extend(intact!(packs).into_iter().map(|(id, _)| id));
        }
        Ok(Ok(needed))
    }
}

/// Returns the numbers of the finished runs that are not `listed`. Their data stays, as their manifests may return.
fn lost_numbers(parts: &HashMap<String, Listed>, listed: &BTreeSet<RunId>) -> HashSet<u64> {
    let finished = parts.keys().filter_map(|name| RunId::of_part(name).filter(|run| *name == run.receipt()));
    finished.filter(|run| !listed.contains(run)).map(|run| run.number).collect()
}

/// Returns the copies that a later one repeats, and that no run can still reuse. `found` has the newest first.
fn repeated_copies(found: &[Found]) -> Vec<RunId> {
    let (below, mut originals) = (first_kept(u64::MAX, found.iter().map(|it| it.run.number)), HashSet::new());
    let is_repeated = |backup: &&Backup| backup.manifest.copy_of.clone().is_some_and(|run| !originals.insert(run));
    let repeated = found.iter().filter_map(|found| found.backup.as_ref().ok()).filter(is_repeated);
    repeated.map(|backup| backup.run).filter(|run| run.number < below).collect()
}
