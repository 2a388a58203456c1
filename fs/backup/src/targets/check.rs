//! The check before each scheduled run: do all kept backups still have their objects, and is a share of those intact?

use std::collections::{BTreeMap, HashMap};

use cairn_proto::wire::{BackupCheck, BackupNumbers};
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::damage_notes::DamageNotes;
use super::format::manifest::PackRecord;
use super::format::names::{PackId, RunId};
use super::inventory::Found;
use super::storage::{Backup, CONCURRENT_REQUESTS, Target};
use super::store::{Damage, Fetched, Listed, intact};

/// An object that a backup needs.
enum Needed {
    Part(String),
    Pack(PackId, PackRecord),
}

struct Checker<'a> {
    target: &'a Target,
    sectors: u64,
    notes: DamageNotes,
    packs: HashMap<PackId, Listed>,
    parts: HashMap<String, Listed>,
    /// The first failure to store a note.
    note_error: parking_lot::Mutex<Option<Failure>>,
}

/// Returns the bit of an object's sector.
fn sector_of(object: &str) -> u64 {
    1 << (u32::from(blake3::hash(object.as_bytes()).as_bytes()[0]) % u64::BITS)
}

impl Target {
    /// Checks the listings of all kept backups, and reads the objects in `sectors`. `last_backup` is the URL of a
    /// backup that has existed, or empty. An incomplete check returns its error with what it has found.
    pub async fn check(&self, sectors: u64, last_backup: &str) -> BackupCheck {
        let mut losses = Vec::new();
        let checked = self.find_losses(sectors, last_backup, &mut losses).await;
        for (numbers, cause) in &losses {
            let backups = BackupNumbers::text(&[*numbers]);
            (self.notify)(format_args!("backup verify: {backups} cannot be fully restored: {cause}"));
        }
        BackupCheck {
            sectors: if checked.is_ok() { sectors } else { 0 },
            damaged: BackupNumbers::union(losses.iter().map(|(numbers, _)| *numbers)),
            cause: losses.into_iter().max_by_key(|(numbers, _)| numbers.last).map_or_default(|it| it.1),
            error: checked.err().map_or_default(|error| error.to_string()),
        }
    }

    async fn find_losses(
        &self,
        sectors: u64,
        last_backup: &str,
        losses: &mut Vec<(BackupNumbers, String)>,
    ) -> Result<(), Failure> {
        let only = |run: RunId| BackupNumbers { first: run.number, last: run.number };
        losses.extend(self.vanished().await?.iter().map(|vanished| (vanished.numbers, vanished.cause())));
        let runs = self.runs().await?;
        // A prune deletes a backup only while later ones stay.
        if let Some(last) = last_backup.rsplit('/').next().and_then(|name| name.parse::<RunId>().ok())
            && runs.iter().all(|(run, _)| *run != last)
            && runs.first().is_none_or(|(newest, _)| newest.number <= last.number)
        {
            let highest = runs.first().map(|(newest, _)| newest.number);
            let (first, cause) = match highest {
                Some(highest) => (last.number.min(highest + 1), Damage::Missing(last.manifest()).to_string()),
                None => (1, "the target has lost all backups".to_owned()),
            };
            losses.push((BackupNumbers { first, last: last.number }, cause));
        }
        let found = self.read_manifests(runs.into_iter().map(|(run, listed)| (run, listed.modified)).collect()).await?;
        let notes = DamageNotes::list(self).await?;
        let (packs, parts, note_error) = (self.packs().await?, self.listed_parts().await?, None.into());
        let checker = Checker { target: self, sectors, notes, packs, parts, note_error };

        let (mut judged, mut damaged) = (HashMap::new(), BTreeMap::new());
        let mut result = Ok(());
        for Found { run, backup, .. } in found {
            let verdict = match backup {
                Ok(backup) => checker.check(&backup, &mut judged).await,
                Err(damage) => Ok(Err(damage)),
            };
            match verdict {
                Ok(verdict) => damaged.extend(verdict.err().map(|damage| (run, damage))),
                // One unreadable object must not hide the damage of the other backups.
                Err(error) => result = result.and(Err(error)),
            }
        }
        if !damaged.is_empty() {
            // A prune may have deleted a backup meanwhile.
            let kept = self.runs().await?.into_iter();
            losses.extend(kept.filter_map(|(run, _)| Some((only(run), damaged.get(&run)?.to_string()))));
        }
        let Checker { notes, packs, parts, note_error, .. } = checker;
        let objects = packs.iter().map(|(id, listed)| (id.object(), listed));
        notes.delete_unused(self, objects.chain(parts.iter().map(|(name, listed)| (name.clone(), listed)))).await;
        // Without its note, the damage would be reused. So its sector must be read again.
        result.and(note_error.into_inner().map_or(Ok(()), Err))
    }
}

impl Checker<'_> {
    /// Judges every object of `backup`, and returns the first damage. `judged` has the packs of the newer backups.
    async fn check(&self, backup: &Backup, judged: &mut HashMap<PackId, Option<Damage>>) -> Fetched<()> {
        let packs = intact!(self.target.packs_of(backup).await);
        let mut first = packs.iter().find_map(|(id, _)| judged.get(id)?.clone());
        let new = packs.into_iter().filter(|(id, _)| !judged.contains_key(id));
        let needed: Vec<Needed> =
            new.map(|(id, record)| Needed::Pack(id, record)).chain(backup.parts().map(Needed::Part)).collect();
        let judge = async |needed: Needed| self.judge(&needed).await.map(|result| (needed, result.err()));
        let mut results = stream::iter(needed).map(judge).buffered(CONCURRENT_REQUESTS);
        while let Some((needed, damage)) = results.try_next().await? {
            if let Needed::Pack(id, _) = needed {
                judged.insert(id, damage.clone());
            }
            first = first.or(damage);
        }
        Ok(first.map_or(Ok(()), Err))
    }

    async fn judge(&self, needed: &Needed) -> Fetched<()> {
        let (object, listed, record) = match needed {
            Needed::Part(name) => (name.clone(), self.parts.get(name), None),
            Needed::Pack(id, record) => (id.object(), self.packs.get(id), Some(record)),
        };
        let Some(listed) = listed else { return Ok(Err(Damage::Missing(object))) };
        if record.is_some_and(|record| record.size != listed.size) {
            return Ok(Err(Damage::Altered(object)));
        }
        let is_due = self.sectors & sector_of(&object) != 0;
        // A copy of the bucket may have other ETags, so only a read can tell.
        let has_changed = record.is_some_and(|record| listed.has_etag(record.etag.as_deref()) == Some(false));
        match self.notes.damage_of(&object, listed) {
            Some(damage) if listed.is_archived || !is_due => return Ok(Err(damage)),
            None if !is_due && !has_changed => return Ok(Ok(())),
            _ => {}
        }
        let read = match needed {
            Needed::Part(name) => self.target.get_sealed(name).await?.map(drop),
            Needed::Pack(id, _) => self.target.check_pack(*id).await?.map(drop),
        };
        if let Err(error) = self.notes.record(self.target, &object, listed, read.is_ok()).await {
            self.note_error.lock().get_or_insert(error);
        }
        Ok(read)
    }
}
