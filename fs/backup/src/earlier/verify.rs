//! Reads and checks every list and copy.

use cairn_report::Failure;

use super::EarlierBackups;
use crate::error::{Notify, push_key_bounded};
use crate::fingerprint::Fingerprint;
use crate::list::format::Record;
use crate::list::reader::{ListInfo, ListReader};
use crate::sorter::Sorter;
use crate::verify_report::VerifyReport;

/// A blob id, its recorded fingerprint, and a key that refers to the blob.
type Reference = (String, Fingerprint, String);

impl EarlierBackups {
    /// Adds the findings to `report`, which has those of the later backups.
    pub(crate) fn verify(&self, report: &mut VerifyReport, notify: Notify) -> Result<(), Failure> {
        let mut references = Sorter::new();
        for path in &self.lists {
            let list = ListInfo::read(path);
            report.restores_partially |= report.backups == 0 && list.is_partial;
            report.backups += 1;
            let name = list.name;
            if let Some(damage) = &list.damage {
                notify(format_args!("backup verify: {damage}; make a new backup, then remove this list"));
                report.damaged_lists.push(name);
                continue;
            }
            for record in ListReader::open(path)? {
                match record? {
                    Record::File(file) | Record::Noncurrent(file) => {
                        references.push((file.uuid.clone(), file.fingerprint(), file.key))?;
                    }
                    Record::Value(_) | Record::Bucket(_) | Record::DeleteMarker(_) => {}
                    Record::Unsaved(unsaved) => notify(format_args!("backup verify: {name} is partial: {unsaved}")),
                }
            }
            if list.is_partial {
                report.partial_lists.push(name);
            } else if list.header.is_none() {
                notify(format_args!(
                    "backup verify: {name} has no checksum, so missing or altered lines cannot be detected; make a new \
                     backup"
                ));
                report.unchecked_lists.push(name);
            }
        }
        let (mut previous, mut outcome): (Option<Reference>, _) = (None, Ok(()));
        for reference in references.finish()? {
            let reference = reference?;
            let (uuid, fingerprint, key) = &reference;
            let path = self.blob(uuid);
            if previous.as_ref().is_none_or(|previous| (&previous.0, &previous.1) != (uuid, fingerprint)) {
                outcome = fingerprint.check_copy(&path);
                report.blobs += 1;
                report.bytes += if outcome.is_ok() { fingerprint.size } else { 0 };
            }
            if let Some(fault) = outcome.as_ref().err().filter(|_| previous.as_ref() != Some(&reference)) {
                notify(format_args!(
                    "backup verify {key:?}: {}: {fault}; make a new backup, then remove the lists with this key",
                    path.display()
                ));
                report.damaged_files += 1;
                push_key_bounded(&mut report.damaged, key);
            }
            previous = Some(reference);
        }
        Ok(())
    }
}
