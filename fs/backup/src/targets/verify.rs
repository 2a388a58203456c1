//! Downloads and authenticates everything that a target's backups need. It writes only notes about damaged packs.

use std::collections::{BTreeSet, HashMap};

use cairn_report::Failure;
use futures_util::{StreamExt, stream};

use super::damage_notes::DamageNotes;
use super::format::manifest::{FILES_STREAM, METADATA_STREAM, SETTINGS_STREAM};
use super::format::names::{LISTS, PackId, RunId};
use super::inventory::Found;
use super::pieces::PackedCopies;
use super::storage::{Backup, CONCURRENT_REQUESTS, Target};
use super::store::{Fetched, intact};
use crate::error::push_key_bounded;
use crate::list::format::Record;
use crate::list::reader::ListReader;
use crate::scope::Scope;
use crate::sorter::Sorter;
use crate::table::path_of;
use crate::verify_report::VerifyReport;

struct Verifier<'a> {
    target: &'a Target,
    report: &'a mut VerifyReport,
    /// Whether each pack that has been checked is intact.
    packs: HashMap<PackId, bool>,
    damaged_keys: &'a mut Sorter<String>,
}

impl Target {
    /// Verifies all backups, or the one that the location names. Fails if there is none.
    pub async fn verify(&self) -> Result<VerifyReport, Failure> {
        let ((series, earlier), mut report) = (self.series().await?, VerifyReport::default());
        let mut damaged_keys = Sorter::new();
        for target in series {
            target.verify_series(&mut report, &mut damaged_keys).await?;
        }
        earlier.verify(&mut report, &mut damaged_keys, self.notify).await?;
        let mut previous = None;
        for key in damaged_keys.finish()? {
            let key = key?;
            if previous.as_ref() != Some(&key) {
                report.damaged_files += 1;
                push_key_bounded(&mut report.damaged, &key);
            }
            previous = Some(key);
        }
        if report.backups == 0 {
            return Err(Failure::NotReady("a prune has deleted the backups meanwhile; verify again".to_owned()));
        }
        Ok(report)
    }

    async fn verify_series(&self, report: &mut VerifyReport, damaged_keys: &mut Sorter<String>) -> Result<(), Failure> {
        let found = self.inventory().await?;
        report.backups += found.len() as u64;
        report.restores_partially |= found[0].backup.as_ref().is_ok_and(|it| !it.manifest.complete);
        let mut verifier = Verifier { target: self, report, packs: HashMap::new(), damaged_keys };
        if !self.location.names_one_backup() {
            verifier.report_vanished(&found).await?;
        }
        for Found { run, backup, .. } in found {
            let checked = match backup {
                Ok(backup) => verifier.check(&backup).await?,
                Err(damage) => Err(damage),
            };
            if let Err(damage) = checked {
                if self.has_expired(run).await? {
                    verifier.report.backups -= 1;
                    continue;
                }
                let remedy = damage.local_remedy().unwrap_or("restore that object at the target, or make a new backup");
                let url = self.url(&run.manifest());
                (self.notify)(format_args!("backup verify: {url} cannot be restored: {damage}; {remedy}"));
                verifier.report.damaged_lists.push(url);
            }
        }
        if let Err(error) = verifier.record_notes().await {
            (self.notify)(format_args!(
                "backup verify: cannot record the result at the target: {error}. After damage, run cairn backup create \
                 --full, because other runs may reuse the damaged packs"
            ));
        }
        Ok(())
    }
}

impl Verifier<'_> {
    /// Reports the backups that the target has lost, except those among `found`.
    async fn report_vanished(&mut self, found: &[Found]) -> Result<(), Failure> {
        let target = self.target;
        for vanished in target.vanished().await? {
            if found.iter().all(|found| Some(found.run) != vanished.run) {
                let (cause, witness) = (vanished.cause(), &vanished.witness);
                (target.notify)(format_args!(
                    "backup verify: {cause}; restore that at the target, or accept the loss by deleting the \
                     object {witness}"
                ));
                let numbered = || format!("{LISTS}/{:010}", vanished.numbers.last);
                self.report.damaged_lists.push(target.url(&vanished.run.map_or_else(numbered, RunId::manifest)));
            }
        }
        Ok(())
    }

    /// Keeps later runs from reusing the damaged packs.
    async fn record_notes(&self) -> Result<(), Failure> {
        let notes = DamageNotes::list(self.target).await?;
        for (id, listed) in self.target.packs().await? {
            if let Some(is_intact) = self.packs.get(&id) {
                notes.record(self.target, &id.object(), &listed, *is_intact).await?;
            }
        }
        Ok(())
    }

    async fn check(&mut self, backup: &Backup) -> Fetched<()> {
        let (target, url) = (self.target, self.target.url(&backup.run.manifest()));
        let named: BTreeSet<PackId> = intact!(target.packs_of(backup).await).into_iter().map(|(id, _)| id).collect();
        intact!(self.check_packs(backup.run, &named).await);
        for stream in [SETTINGS_STREAM, METADATA_STREAM] {
            intact!(target.get_stream(backup, stream).await);
        }
        let (files, copies) =
            (intact!(target.get_stream(backup, FILES_STREAM).await), intact!(PackedCopies::open(target, backup).await));
        let is_intact = |pack: &PackId| self.packs.get(pack) == Some(&true);
        let has_all_packs = named.iter().all(is_intact);
        if !has_all_packs {
            copies.plan_reads(&path_of(&files), &Scope::All)?;
        }
        for record in ListReader::open(&path_of(&files))? {
            let file = match record? {
                Record::File(file) | Record::Noncurrent(file) if !has_all_packs => file,
                Record::Unsaved(unsaved) => {
                    (target.notify)(format_args!("backup verify: {url} is partial: {unsaved}"));
                    continue;
                }
                _ => continue,
            };
            // A damaged pack may have intact pieces.
            for extent in copies.extents(&file)? {
                let piece = extent?.piece;
                if !is_intact(&piece.pack)
                    && let Err(damage) = copies.pieces.read(piece).await?
                {
                    (target.notify)(format_args!("backup verify {:?}: {url} cannot restore it: {damage}", file.key));
                    self.damaged_keys.push(file.key.clone())?;
                    break;
                }
            }
        }
        self.report.partial_lists.extend((!backup.manifest.complete).then_some(url));
        Ok(Ok(()))
    }

    /// Reports the damaged packs. Returns one's damage instead if `run` has expired meanwhile.
    async fn check_packs(&mut self, run: RunId, named: &BTreeSet<PackId>) -> Fetched<()> {
        let target = self.target;
        let unchecked: Vec<PackId> = named.iter().filter(|id| !self.packs.contains_key(id)).copied().collect();
        let check = async |id| (id, target.check_pack(id).await);
        let mut checks = stream::iter(unchecked).map(check).buffer_unordered(CONCURRENT_REQUESTS);
        let mut damaged = Vec::new();
        while let Some((id, checked)) = checks.next().await {
            match checked? {
                Ok(size) => {
                    self.packs.insert(id, true);
                    self.report.blobs += 1;
                    self.report.bytes += size;
                }
                Err(damage) => damaged.push((id, damage)),
            }
        }
        if let Some((_, damage)) = damaged.first()
            && target.has_expired(run).await?
        {
            return Ok(Err(damage.clone()));
        }
        damaged.sort_by_key(|(id, _)| *id);
        for (id, damage) in damaged {
            self.packs.insert(id, false);
            self.report.blobs += 1;
            self.report.damaged_packs += 1;
            (target.notify)(format_args!(
                "backup verify: {damage}; restore that object at the target, or make a new backup"
            ));
        }
        Ok(Ok(()))
    }
}
