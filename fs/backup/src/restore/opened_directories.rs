//! Finds the directories that let in more users than they did at the backup. The modes of the files below them may have
//! relied on that.

use std::collections::HashSet;
use std::pin::pin;

use cairn_client::{Client, ClientError};
use cairn_proto::records::{Attributes, Key, SHARED_BITS, parent_markers};
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{CONCURRENT_RECORDS, Restore};
use crate::list::format::Record;
use crate::list::saved_file::SavedFile;

/// The bits that let the group and others enter a directory.
const ENTRY_BITS: u32 = 0o011;

/// The markers of those directories, if the restore leaves them as they are.
pub(super) struct OpenedDirectories(HashSet<String>);

impl Restore {
    pub(super) async fn opened_directories(&self, client: &Client) -> Result<OpenedDirectories, Failure> {
        let (wanted, mut opened) = (&self.options.wanted, HashSet::new());
        let stays = |marker: &str| {
            if wanted.contains(marker) { !self.options.overwrite } else { wanted.start().starts_with(marker) }
        };
        let check = async |saved: SavedFile| match client.entry(&Key::try_from(saved.key.as_str())?).await {
            Ok(Some(entry)) if entry.attributes.mode & !saved.attributes().mode & ENTRY_BITS != 0 => {
                Ok(Some(saved.key))
            }
            Ok(_) | Err(ClientError::AccessDenied { .. }) => Ok(None),
            Err(error) => Err(Failure::from(error)),
        };
        for (index, list) in self.plan.sources.iter().enumerate() {
            let closed = list.records()?.filter_map(|record| match record {
                Record::File(file) if file.key.ends_with('/') && !file.attributes().mode & ENTRY_BITS != 0 => {
                    Some(file)
                }
                _ => None,
            });
            let closed = closed.filter(|file| stays(&file.key) && self.plan.is_newest_for(index, &file.key));
            let mut checks = pin!(stream::iter(closed).map(check).buffer_unordered(CONCURRENT_RECORDS));
            while let Some(found) = checks.try_next().await? {
                let Some(marker) = found else { continue };
                (self.notify)(format_args!(
                    "backup restore: {marker:?} lets in more users than at the backup, so only their owners may use \
                     the files that return to it; change that with chmod"
                ));
                opened.insert(marker);
            }
        }
        Ok(OpenedDirectories(opened))
    }
}

impl OpenedDirectories {
    /// Returns the attributes with which `file` is stored.
    pub(super) fn attributes_for(&self, file: &SavedFile) -> Attributes {
        let mut attributes = file.attributes();
        if !attributes.is_symlink() && parent_markers(&file.key).any(|marker| self.0.contains(marker)) {
            attributes.mode &= !SHARED_BITS;
        }
        attributes
    }
}
