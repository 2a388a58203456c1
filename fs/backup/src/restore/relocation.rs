//! Restores keys under other names, by rewriting their lists. The copies are found by blob, so they stay as they are.

use cairn_client::Client;
use cairn_proto::records::{Attributes, Key, parent_markers};
use cairn_report::Failure;

use super::placement::{check_confined, wanted_rules};
use super::plan::RestorePlan;
use super::privacy::Privacy;
use super::taken_names::exists;
use super::{Restore, WantedSettings};
use crate::list::cluster_settings::{PUBLIC_ACCESS, SettingTexts};
use crate::list::format::{Header, Record, Unsaved};
use crate::list::reader::{ListInfo, ListReader};
use crate::list::writer::ListWriter;
use crate::scope::Scope;
use crate::table::path_of;

fn is_closed(directory: &Attributes) -> bool {
    directory.mode & 0o001 == 0
}

impl Restore {
    /// Limits the restore to the current files and values in `from`, and replaces that start of their keys with `to`.
    /// They are private, and no setting of the cluster or of a bucket changes.
    pub async fn relocate(&mut self, client: &Client, from: &Scope, to: &str) -> Result<(), Failure> {
        // A directory that exists keeps its own attributes, which may protect the files less.
        let keeps_directory = from.start().ends_with('/') && to.ends_with('/') && exists(client, to).await?;
        let is_open = keeps_directory
            && !client.entry(&Key::try_from(to)?).await?.is_some_and(|entry| is_closed(&entry.attributes));
        let left_behind = parent_markers(from.start()).chain(is_open.then(|| from.start()));
        let closed = self.first_closed(left_behind.filter(|marker| !to.starts_with(marker)).collect())?;
        if let Some(marker) = closed {
            (self.notify)(format_args!(
                "backup restore: only their owners may use the restored files, because {marker:?} may have kept other \
                 users out; change that with chmod"
            ));
        }
        let rename = |key: &str| format!("{to}{}", &key[from.start().len()..]);
        let rename_scope = |scope: &Scope| match if from.covers(scope) { scope } else { from } {
            Scope::Key(key) => Scope::Key(rename(key)),
            prefix => Scope::Prefix(rename(prefix.start())),
        };
        check_confined(client, &wanted_rules(&self.plan, from), &self.options.new_pools, &rename_scope(from)).await?;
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
                    Record::File(file) if keeps_directory && file.key == from.start() => continue,
                    Record::File(file) | Record::Unfinished(file) => {
                        if closed.is_some() {
                            file.restrict_to_owner();
                        }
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

    /// Returns one of the directories with these `markers` that other users could not enter, or that no list covers.
    fn first_closed<'a>(&self, markers: Vec<&'a str>) -> Result<Option<&'a str>, Failure> {
        for marker in markers {
            let Some(list) = self.plan.sources.iter().find(|list| list.scope().contains(marker)) else {
                return Ok(Some(marker));
            };
            if list
                .records()?
                .any(|it| matches!(it, Record::File(file) if file.key == marker && is_closed(&file.attributes())))
            {
                return Ok(Some(marker));
            }
        }
        Ok(None)
    }
}
