//! Keeps the objects private that were private when they were saved, and all others unless the user publishes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use cairn_client::{Client, ClientError};
use cairn_proto::records::{Key, PublicBlock, bucket_of};
use cairn_proto::wire::{BucketSetting, BucketSettingKind, ListPublicResponse, PublicAction, PublicGrant};
use cairn_report::Failure;

use crate::error::Notify;
use crate::list::cluster_settings::PUBLIC_ACCESS;
use crate::list::format::Record;
use crate::list::reader::ListInfo;
use crate::list::saved_file::SavedFile;
use crate::list::saved_setting::{SavedSetting, suspends_acls};
use crate::scope::Scope;

pub(super) const EXPOSED_MESSAGE: &str = "the bucket's present policy would publish the object, which was not \
    public under this key; delete that policy, or run: cairn settings set --public-access off; then restore again";

/// The reason that a key which was public stays private.
pub(super) const NOT_REQUESTED: &str = "only --settings restores public access";

/// The limits on public access in the cluster of one backup.
#[derive(Default)]
pub(super) struct Privacy {
    /// The setting `public_access`, if the list records it.
    allows_public_access: Option<bool>,
    /// The markers of the buckets that suspended public ACLs.
    pub(super) suspending: BTreeSet<String>,
    /// The grants of each bucket that had effective ones.
    grants: BTreeMap<String, Vec<PublicGrant>>,
    /// The keys of the list, which shows the grants of a bucket only if its marker is among them.
    scope: Scope,
    policy_warning: OnceLock<()>,
}

/// Returns the grants of a bucket that its other `settings` do not suspend.
fn effective_grants(settings: &[BucketSetting]) -> Vec<PublicGrant> {
    let effective = settings.iter().filter(|setting| !PublicBlock::suspends(settings, setting.kind()));
    effective.flat_map(|setting| setting.grants.clone()).collect()
}

/// Returns whether replacing the `current` settings of a bucket would lift a block of public access.
pub(super) fn lifts_block(current: &[SavedSetting], wanted: &[SavedSetting]) -> bool {
    let [current, wanted] = [current, wanted].map(|all| all.iter().map(SavedSetting::to_wire).collect::<Vec<_>>());
    let blocks = [PublicBlock::NewAcls, PublicBlock::Acls, PublicBlock::NewPolicy, PublicBlock::Policy];
    blocks.into_iter().any(|block| block.applies(&current) && !block.applies(&wanted))
}

fn publish(grants: &[PublicGrant], key: &str) -> bool {
    grants.iter().any(|grant| grant.allows(PublicAction::Read, key))
}

/// Returns what was public in the cluster before the restore, as far as the access key may know that.
pub(super) async fn list_public(client: &Client) -> Result<ListPublicResponse, ClientError> {
    match client.list_public().await {
        Err(ClientError::AccessDenied { .. }) => Ok(ListPublicResponse::default()),
        public => public,
    }
}

/// Returns whether the bucket with `marker` may have grants.
pub(super) fn may_publish(public: &ListPublicResponse, marker: &str) -> bool {
    let has_grant = || public.grants.iter().any(|grant| grant.prefix.starts_with(marker));
    public.allows_public_access && (public.is_truncated || has_grant())
}

impl Privacy {
    pub(super) fn of(list: &ListInfo) -> Result<Self, Failure> {
        let header = list.header.as_ref();
        let outer = bucket_of(list.scope().start()).filter(|_| header.is_some_and(|header| header.suspends_acls));
        let (mut suspending, mut grants) = (BTreeSet::from_iter(outer.map(str::to_owned)), BTreeMap::new());
        for record in list.records()? {
            let Record::File(file) = record else { continue };
            let settings: Vec<_> = file.bucket_settings.iter().map(SavedSetting::to_wire).collect();
            if PublicBlock::Acls.applies(&settings) {
                suspending.insert(file.key.clone());
            }
            grants.extend(Some((file.key, effective_grants(&settings))).filter(|(_, grants)| !grants.is_empty()));
        }
        Ok(Self {
            allows_public_access: header.and_then(|it| it.settings.get(PUBLIC_ACCESS)).map(|text| text == "on"),
            suspending,
            grants,
            scope: list.scope().clone(),
            policy_warning: OnceLock::new(),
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

    /// Returns whether `file` was private, and the policy that its bucket has now would publish it.
    pub(super) async fn would_expose(
        &self,
        client: &Client,
        public: &ListPublicResponse,
        file: &SavedFile,
        notify: Notify,
    ) -> Result<bool, ClientError> {
        let key = file.key.as_str();
        let is_directory = key.ends_with('/') && file.size == 0;
        let Some(marker) = bucket_of(key).filter(|marker| !is_directory && may_publish(public, marker)) else {
            return Ok(false);
        };
        let has_acl = file.public && !self.suspending.contains(marker);
        let has_grant = self.grants.get(marker).is_some_and(|grants| publish(grants, key));
        let was_private = match self.allows_public_access {
            Some(false) => true,
            Some(true) if self.scope.contains(marker) => !has_acl && !has_grant,
            _ => {
                if !has_acl && !has_grant && publish(&public.grants, key) {
                    let warning = "the bucket's policy publishes restored objects, and the backup does not show whether \
                                   they were public; see cairn status";
                    self.policy_warning.get_or_init(|| notify(format_args!("backup restore: {warning}")));
                }
                false
            }
        };
        if !was_private {
            return Ok(false);
        }
        // The restore may have replaced the policy since it listed the grants.
        match client.bucket_settings(&Key::try_from(marker)?, BucketSettingKind::ALL).await {
            Ok(found) => Ok(found.allows_public_access && publish(&effective_grants(&found.settings), key)),
            Err(ClientError::KeyNotFound { .. }) => Ok(false),
            Err(ClientError::AccessDenied { .. }) => Ok(publish(&public.grants, key)),
            Err(error) => Err(error),
        }
    }
}
