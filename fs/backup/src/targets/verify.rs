//! Downloads and authenticates everything that a target's backups need. It writes only notes about damaged packs.

use std::collections::{BTreeSet, HashMap};

use cairn_report::Failure;
use futures_util::{StreamExt, stream};
use serde::Serialize;

use super::damage_notes::DamageNotes;
use super::format::manifest::{FILES_STREAM, METADATA_STREAM, SETTINGS_STREAM};
use super::format::names::{LISTS, PackId, RunId};
use super::inventory::Found;
use super::pieces::PackedCopies;
use super::storage::{Backup, CONCURRENT_REQUESTS, Target};
use super::store::{Fetched, intact};
use crate::copies::has_fingerprint;
use crate::earlier::EarlierBackups;
use crate::error::{Notify, push_key_bounded, unusable};
use crate::fingerprint::{Fingerprint, Mismatch};
use crate::list::format::Record;
use crate::list::reader::{ListInfo, ListReader};
use crate::scope::Scope;
use crate::sorter::Sorter;
use crate::table::path_of;

/// The output of `backup verify --json`.
#[derive(Debug, Default, Serialize)]
pub struct VerifyReport {
    pub backups: u64,
    /// Number of packs, and of the copies of earlier releases.
    pub blobs: u64,
    pub bytes: u64,
    /// Keys whose copy is missing or damaged.
    pub damaged: Vec<String>,
    pub damaged_files: u64,
    pub damaged_lists: Vec<String>,
    /// Number of packs that are missing or altered.
    pub damaged_packs: u64,
    /// Names of the partial backups.
    pub partial_lists: Vec<String>,
    /// Paths of format 1 lists, which have no checksum.
    pub unchecked_lists: Vec<String>,
    /// Whether a restore of all keys would use a partial backup.
    #[serde(skip)]
    pub restores_partially: bool,
}

/// A blob id, its recorded fingerprint, and a key that refers to the blob.
type Reference = (String, Fingerprint, String);

#[derive(Default)]
struct Verifier {
    report: VerifyReport,
    /// Whether each pack that has been checked is intact.
    packs: HashMap<PackId, bool>,
    damaged_keys: Sorter<String>,
}

impl Target {
    /// Verifies all backups, or the one that the location names. Fails if there is none.
    pub async fn verify(&self) -> Result<VerifyReport, Failure> {
        let ((series, earlier), mut verifier) = (self.series().await?, Verifier::default());
        for target in &series {
            verifier.check_series(target).await?;
        }
        verifier.check_earlier(&earlier, self.notify).await?;
        let (mut report, mut previous) = (verifier.report, None);
        if report.backups == 0 {
            return Err(Failure::NotReady("a prune has deleted the backups meanwhile; verify again".to_owned()));
        }
        for key in verifier.damaged_keys.finish()? {
            let key = key?;
            if previous.as_ref() != Some(&key) {
                report.damaged_files += 1;
                push_key_bounded(&mut report.damaged, &key);
            }
            previous = Some(key);
        }
        Ok(report)
    }
}

impl Verifier {
    async fn check_series(&mut self, target: &Target) -> Result<(), Failure> {
        let found = target.inventory().await?;
        self.report.backups += found.len() as u64;
        self.report.restores_partially |= found[0].backup.as_ref().is_ok_and(|it| !it.manifest.complete);
        if !target.location.names_one_backup() {
            self.report_vanished(target, &found).await?;
        }
        for Found { run, backup, .. } in found {
            let checked = match backup {
                Ok(backup) => self.check(target, &backup).await?,
                Err(damage) => Err(damage),
            };
            if let Err(damage) = checked {
                if target.has_expired(run).await? {
                    self.report.backups -= 1;
                    continue;
                }
                let remedy = damage.local_remedy().unwrap_or("restore that object at the target, or make a new backup");
                let url = target.url(&run.manifest());
                (target.notify)(format_args!("backup verify: {url} cannot be restored: {damage}; {remedy}"));
                self.report.damaged_lists.push(url);
            }
        }
        if let Err(error) = self.record_notes(target).await {
            (target.notify)(format_args!(
                "backup verify: cannot record the result at the target: {error}. After damage, run cairn backup create \
                 --full, because other runs may reuse the damaged packs"
            ));
        }
        Ok(())
    }

    /// Reports the backups that the target has lost, except those among `found`.
    async fn report_vanished(&mut self, target: &Target, found: &[Found]) -> Result<(), Failure> {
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
    async fn record_notes(&self, target: &Target) -> Result<(), Failure> {
        let notes = DamageNotes::list(target).await?;
        for (id, listed) in target.packs().await? {
            if let Some(is_intact) = self.packs.get(&id) {
                notes.record(target, &id.object(), &listed, *is_intact).await?;
            }
        }
        Ok(())
    }

    async fn check(&mut self, target: &Target, backup: &Backup) -> Fetched<()> {
        let url = target.url(&backup.run.manifest());
        let named: BTreeSet<PackId> = intact!(target.packs_of(backup).await).into_iter().map(|(id, _)| id).collect();
        intact!(self.check_packs(target, backup.run, &named).await);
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
                Record::File(file) | Record::Noncurrent(file) | Record::Unfinished(file) if !has_all_packs => file,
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
    async fn check_packs(&mut self, target: &Target, run: RunId, named: &BTreeSet<PackId>) -> Fetched<()> {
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

    /// Reads every list and copy of the earlier releases. The later backups must be in the report already.
    async fn check_earlier(&mut self, earlier: &EarlierBackups, notify: Notify) -> Result<(), Failure> {
        let mut references = Sorter::new();
        for path in &earlier.lists {
            let list = ListInfo::read(path);
            self.report.restores_partially |= self.report.backups == 0 && list.is_partial;
            self.report.backups += 1;
            let name = list.name;
            if let Some(damage) = &list.damage {
                notify(format_args!("backup verify: {damage}; make a new backup, then remove this list"));
                self.report.damaged_lists.push(name);
                continue;
            }
            for record in ListReader::open(path)? {
                match record? {
                    Record::File(file) | Record::Noncurrent(file) | Record::Unfinished(file) => {
                        references.push((file.uuid.clone(), file.fingerprint(), file.key))?;
                    }
                    Record::Value(_) | Record::Bucket(_) | Record::DeleteMarker(_) => {}
                    Record::Unsaved(unsaved) => notify(format_args!("backup verify: {name} is partial: {unsaved}")),
                }
            }
            if list.is_partial {
                self.report.partial_lists.push(name);
            } else if list.header.is_none() {
                notify(format_args!(
                    "backup verify: {name} has no checksum, so missing or altered lines cannot be detected; make a new \
                     backup"
                ));
                self.report.unchecked_lists.push(name);
            }
        }
        let (mut previous, mut fault): (Option<Reference>, _) = (None, None);
        for reference in references.finish()? {
            let reference = reference?;
            let (uuid, fingerprint, key) = &reference;
            if previous.as_ref().is_none_or(|previous| (&previous.0, &previous.1) != (uuid, fingerprint)) {
                fault = match has_fingerprint(earlier.read_blob(uuid, fingerprint.size), fingerprint).await {
                    Ok(true) => None,
                    Ok(false) => Some(unusable(earlier.blob(uuid), Mismatch.to_string())),
                    Err(error) => Some(error),
                };
                self.report.blobs += 1;
                self.report.bytes += if fault.is_none() { fingerprint.size } else { 0 };
            }
            if let Some(fault) = fault.as_ref().filter(|_| previous.as_ref() != Some(&reference)) {
                notify(format_args!(
                    "backup verify {key:?}: {fault}; make a new backup, then remove the lists with this key"
                ));
                self.damaged_keys.push(key.clone())?;
            }
            previous = Some(reference);
        }
        Ok(())
    }
}
