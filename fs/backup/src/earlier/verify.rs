//! Reads and checks every list and copy.

use cairn_report::Failure;

use super::EarlierBackups;
use super::copies::read_copy;
use crate::copies::has_fingerprint;
use crate::error::{Notify, unusable};
use crate::fingerprint::{Fingerprint, Mismatch};
use crate::list::format::Record;
use crate::list::reader::{ListInfo, ListReader};
use crate::sorter::Sorter;
use crate::verify_report::VerifyReport;

/// A blob id, its recorded fingerprint, and a key that refers to the blob.
type Reference = (String, Fingerprint, String);

impl EarlierBackups {
    /// Adds the findings to `report`, which has those of the later backups.
    pub(crate) async fn verify(
        &self,
        report: &mut VerifyReport,
        damaged_keys: &mut Sorter<String>,
        notify: Notify,
    ) -> Result<(), Failure> {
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
        let (mut previous, mut fault): (Option<Reference>, _) = (None, None);
        for reference in references.finish()? {
            let reference = reference?;
            let (uuid, fingerprint, key) = &reference;
            if previous.as_ref().is_none_or(|previous| (&previous.0, &previous.1) != (uuid, fingerprint)) {
                fault = match has_fingerprint(read_copy(self.blob(uuid), fingerprint.size), fingerprint).await {
                    Ok(true) => None,
                    Ok(false) => Some(unusable(self.blob(uuid), Mismatch.to_string())),
                    Err(error) => Some(error),
                };
                report.blobs += 1;
                report.bytes += if fault.is_none() { fingerprint.size } else { 0 };
            }
            if let Some(fault) = fault.as_ref().filter(|_| previous.as_ref() != Some(&reference)) {
                notify(format_args!(
                    "backup verify {key:?}: {fault}; make a new backup, then remove the lists with this key"
                ));
                damaged_keys.push(key.clone())?;
            }
            previous = Some(reference);
        }
        Ok(())
    }
}
