//! Keeps the objects private that had a public ACL or policy without effect when they were saved.

use std::collections::BTreeSet;
use std::sync::Once;

use cairn_client::{Client, ClientError};
use cairn_proto::records::{PublicBlock, bucket_of};

use crate::directory::Notify;
use crate::error::BackupError;
use crate::list::cluster_settings::PUBLIC_ACCESS;
use crate::list::format::Record;
use crate::list::reader::{ListInfo, ListReader};
use crate::list::saved_setting::{SavedSetting, suspends_acls};

/// The limits on public access in the cluster of one backup.
pub(super) struct Privacy {
    /// The setting `public_access`, if the list records it.
    allows_public_access: Option<bool>,
    /// The markers of the buckets that suspended public ACLs.
    pub(super) suspending: BTreeSet<String>,
    warning: Once,
}

impl Privacy {
    pub(super) const fn unknown() -> Self {
        Self { allows_public_access: None, suspending: BTreeSet::new(), warning: Once::new() }
    }

    pub(super) fn of(list: &ListInfo) -> Result<Self, BackupError> {
        let header = list.header.as_ref();
        let outer = bucket_of(list.scope().start()).filter(|_| header.is_some_and(|header| header.suspends_acls));
        let suspending_marker = |record| match record {
            Record::File(file) => {
                let settings: Vec<_> = file.bucket_settings.iter().map(SavedSetting::to_wire).collect();
                PublicBlock::Acls.applies(&settings).then_some(file.key)
            }
            _ => None,
        };
        // Only a salvaged list has damaged lines, and the restore of its files reports them.
        let markers = ListReader::open(&list.path)?.flatten().filter_map(suspending_marker);
        Ok(Self {
            allows_public_access: header.and_then(|it| it.settings.get(PUBLIC_ACCESS)).map(|text| text == "on"),
            suspending: markers.chain(outer.map(str::to_owned)).collect(),
            warning: Once::new(),
        })
    }

    /// Returns the reason that no policy or public ACL of the backup may be restored.
    pub(super) fn forbids_all(&self) -> Option<&'static str> {
        (self.allows_public_access == Some(false)).then_some("public_access was off at the backup")
    }

    /// Returns the reason that the public ACL of `key` must not be restored.
    pub(super) async fn forbids_acl(&self, client: &Client, key: &str) -> Result<Option<&'static str>, ClientError> {
        match bucket_of(key).filter(|marker| self.suspending.contains(*marker)) {
            Some(marker) if !suspends_acls(client, marker).await? => {
                Ok(Some("its bucket ignored public ACLs at the backup, and does not here"))
            }
            _ => Ok(self.forbids_all()),
        }
    }

    /// Warns once if something becomes public, and the backup does not show that it was.
    pub(super) fn warn_if_unknown(&self, notify: Notify) {
        let warning = "this older backup does not record public_access, so its public ACLs and policies take effect; \
                       if the setting was off, run: cairn settings set --public-access off";
        if self.allows_public_access.is_none() {
            self.warning.call_once(|| notify(format_args!("backup restore: {warning}")));
        }
    }
}
