//! `cairn rm --version-id`: destroys one version or delete marker.

use cairn_client::{Client, ObjectDeletion, VersionAuthority};
use cairn_proto::records::{Key, Precondition, VersionId};
use cairn_proto::wire::RetentionMode;
use cairn_report::{Failure, precise_time, size};
use cairn_undo::object_versions::{listed_version, no_such_version};

use crate::keys::object_versions::lock_text;

/// The deletion of the version `id` of `key`.
pub(super) struct VersionRemoval<'a> {
    pub(super) client: &'a Client,
    pub(super) key: &'a Key,
    pub(super) id: VersionId,
    pub(super) bypasses_governance: bool,
}

impl VersionRemoval<'_> {
    /// Deletes the version. Unless `is_confirmed`, fails with a description of it.
    pub(super) async fn run(&self, is_confirmed: bool) -> Result<(), Failure> {
        if !is_confirmed {
            return Err(Failure::Unconfirmed(self.describe().await?));
        }
        let deletion =
            ObjectDeletion { key: self.key.clone(), version: Some(self.id), precondition: Precondition::None };
        let authority = VersionAuthority { bypasses_governance: self.bypasses_governance, on_behalf_of: None };
        let deleted = self.client.delete_objects(&[deletion], &authority).await.pop().transpose()?;
        if deleted.is_some_and(|deleted| deleted.is_deferred) {
            let why = "the version holds the mode and owner of a directory with files; delete those first";
            return Err(Failure::Incomplete(why.to_owned()));
        }
        if deleted.is_some_and(|deleted| deleted.existed) { Ok(()) } else { Err(no_such_version(self.id)) }
    }

    /// Describes the deletion, or fails if a lock prevents it.
    async fn describe(&self) -> Result<String, Failure> {
        let listed = listed_version(self.client, self.key, Some(self.id)).await?;
        let version = listed.version;
        let is_governed = version.retention().is_some_and(|it| it.mode() == RetentionMode::Governance);
        let next_step = match (version.has_legal_hold(), is_governed) {
            (true, _) => Some("first run cairn retain --release"),
            (false, true) => (!self.bypasses_governance).then_some("wait, or add --bypass-governance"),
            (false, false) => Some("delete it afterwards"),
        };
        if let Some(next_step) = next_step.filter(|_| version.is_locked) {
            return Err(Failure::Incomplete(format!("the version is locked ({}); {next_step}", lock_text(&version))));
        }
        let time = precise_time(version.created_at_ms);
        let object = match listed.entry {
            Some(file) => format!("the version of {time} ({})", size(file.entry.size_bytes)),
            None => format!("the delete marker of {time}"),
        };
        let successor = if version.is_latest { ", and make any previous version current" } else { "" };
        Ok(format!("this would permanently delete {object}{successor}"))
    }
}
