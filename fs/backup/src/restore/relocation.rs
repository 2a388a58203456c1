//! Restores keys under other names, by rewriting their lists. The copies are found by blob, so they stay as they are.

use cairn_proto::records::Key;
use cairn_report::Failure;

use super::plan::RestorePlan;
use super::privacy::Privacy;
use super::{Restore, WantedSettings};
use crate::list::cluster_settings::{PUBLIC_ACCESS, SettingTexts};
use crate::list::format::{Header, Record, Unsaved};
use crate::list::reader::{ListInfo, ListReader};
use crate::list::writer::ListWriter;
use crate::scope::Scope;
use crate::table::path_of;

impl Restore {
    /// Limits the restore to the current files and values in `from`, and replaces that start of their keys with `to`.
    /// They are private, and no setting of the cluster or of a bucket changes.
    pub fn relocate(&mut self, from: &Scope, to: &str) -> Result<(), Failure> {
        let rename = |key: &str| format!("{to}{}", &key[from.start().len()..]);
        let rename_scope = |scope: &Scope| match if from.covers(scope) { scope } else { from } {
            Scope::Key(key) => Scope::Key(rename(key)),
            prefix => Scope::Prefix(rename(prefix.start())),
        };
        self.rules_of_originals = Some(super::placement::wanted_rules(&self.plan, from));
        let mut plan = RestorePlan::default();
        for (index, list) in self.plan.sources.iter().enumerate().filter(|(_, list)| list.scope().overlaps(from)) {
            let settings = SettingTexts([(PUBLIC_ACCESS.to_owned(), "off".to_owned())].into());
            let header = Header::new(String::new(), rename_scope(list.scope()));
            let mut renamed = ListWriter::new(Header { settings, ..header })?;
            for record in ListReader::open(&list.path)? {
                let mut record = record?;
                if record.key().is_some_and(|key| !from.contains(key) || !self.plan.is_newest_for(index, key)) {
                    continue;
                }
                let key = match &mut record {
                    Record::File(file) => {
                        (file.public, file.bucket_settings, file.version) = (false, Vec::new(), None);
                        Some(&mut file.key)
                    }
                    Record::Value(value) => Some(&mut value.key),
                    Record::Unsaved(Unsaved { key, .. }) => key.as_mut(),
                    Record::Bucket(_) | Record::Noncurrent(_) | Record::DeleteMarker(_) => continue,
                };
                if let Some(key) = key {
                    *key = Key::try_from(rename(key).as_str())?.to_string();
                }
                renamed.add(&record)?;
            }
            let file = renamed.finish()?;
            plan.sources.push(ListInfo { name: list.name.clone(), ..ListInfo::read(&path_of(&file)) });
            self.sources.files.push(file);
        }
        self.privacy = plan.sources.iter().map(Privacy::of).collect::<Result<_, _>>()?;
        self.sources.lists = plan.sources.iter().map(|list| (list.path.clone(), list.name.clone())).collect();
        (self.options.no_versions, self.options.no_bucket_settings) = (true, true);
        (self.options.wanted, self.options.settings) = (rename_scope(from), WantedSettings::Nothing);
        self.plan = plan;
        Ok(())
    }
}
