//! The arguments of a commit.

use cairn_codec::Digest;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{
    AttributeMerge, Attributes, ETag, Extent, ExtentPage, Key, Precondition, Segment, UserAttributes, checked_layout,
};
use cairn_proto::wire::{ObjectLock, S3Signer, UnfinishedId, VersionImport};

use crate::directories::Anchor;
use crate::keys::NameChange;
use crate::log_layout::is_log_layout;

/// Arguments of [`crate::Client::commit`], which makes a blob visible under a key.
#[derive(Debug, Clone)]
pub struct BlobCommit {
    /// The key that will point to the blob.
    pub key: Key,
    /// Condition on the key's current state; the commit fails if it does not hold.
    pub precondition: Precondition,
    /// Id of the new blob. Use a fresh [`BlobId::generate`] for every commit with new contents.
    pub blob: BlobId,
    /// The blob's extents in order; empty if the blob is empty or is one hole. All extents share one layout, every row
    /// except the blob's last is full, and no two holes are neighbours.
    pub extents: Vec<Extent>,
    /// The newly sealed segment; `None` if all extents belong to committed segments.
    pub sealed: Option<Segment>,
    /// Size of the blob, which must equal the total length of the extents.
    pub size_bytes: u64,
    /// Sum of [`cairn_codec::row_digest`] over the blob's rows that are not holes.
    pub digest: Digest,
    /// The file's mode, owner and modification time.
    pub attributes: Attributes,
    /// Signal that killed the writer before it closed the file, or 0.
    pub writer_killed_by_signal: u32,
}

impl BlobCommit {
    /// Returns the commit of an empty blob under a key that must not exist.
    #[doc(hidden)]
    pub fn of_new_empty_key(key: Key, attributes: Attributes) -> Self {
        Self {
            key,
            precondition: Precondition::Absent,
            blob: BlobId::generate(),
            extents: Vec::new(),
            sealed: None,
            size_bytes: 0,
            digest: Digest::ZERO,
            attributes,
            writer_killed_by_signal: 0,
        }
    }

    /// Returns true if the blob stores its extents in pages. A log does so early, because the masters would otherwise
    /// rewrite the record of each of its segments in every commit.
    pub(crate) fn is_paged(&self) -> bool {
        let is_log = |sealed: &Segment| checked_layout(&sealed.layout).is_ok_and(|layout| is_log_layout(&layout));
        ExtentPage::are_needed_for(&self.extents)
            || (self.extents.len() > 1 && self.sealed.as_ref().is_some_and(is_log))
    }

    /// Returns the blob's extent pages, or none if its record holds the extents.
    pub(super) fn pages(&self) -> Vec<ExtentPage> {
        if self.is_paged() { ExtentPage::split(&self.extents) } else { Vec::new() }
    }
}

/// Relation between a commit and the file that mounts show under its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FileChange {
    /// File number to use if the key is new, from [`crate::SegmentWriter::new_file`]. With 0, the masters
    /// assign one.
    pub number: u64,
    /// Whether the new blob starts with all bytes of the blob in the precondition.
    pub appends: bool,
    /// The blob whose extents are reused, if it is not the key's current blob.
    pub source: Option<BlobId>,
}

/// The key and the attributes that a commit gives to a blob.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct CommitTarget {
    pub key: Key,
    pub precondition: Precondition,
    pub attributes: Attributes,
    pub options: CommitOptions,
}

/// The way in which a commit responds to renames and removals by other clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Anchoring {
    /// The file whose renames the commit's key follows.
    pub anchor: Option<Anchor>,
    /// Whether the commit fails with `KeyNotFound` unless a key begins with the commit's key.
    pub marks_existing_directory: bool,
    /// Whether a commit of the key `a` fails with `KeyExists` if `a/` exists, and the reverse.
    pub excludes_namesake: bool,
    /// Whether the caller shows something else under the key. [`Client::made_change`](crate::Client::made_change)
    /// is then false for the commit, as it is if the anchor has moved.
    pub is_displaced: bool,
    /// Whether the commit fails with `KeyChanged` if the blob of its precondition has been recoded.
    #[doc(hidden)]
    pub keeps_recoding: bool,
}

impl From<Option<Anchor>> for Anchoring {
    fn from(anchor: Option<Anchor>) -> Self {
        Self { anchor, ..Self::default() }
    }
}

/// The effect of a commit on the attributes of the file that it replaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommitAttributes {
    /// The new extended attributes. With `None`, the file keeps its own.
    pub user_attributes: Option<UserAttributes>,
    /// Limits the attributes that the commit changes.
    pub merge: Option<AttributeMerge>,
    /// This client's unfinished version of the file, which the commit drops.
    #[doc(hidden)]
    pub replaces_unfinished: Option<UnfinishedId>,
    /// Whether a program's writes of the data have succeeded, so that the commit may exceed a quota.
    #[doc(hidden)]
    pub was_accepted: bool,
    /// Whether the file's writer still has it open, so that its queues wait for [`crate::Client::end_write`].
    #[doc(hidden)]
    pub stays_open: bool,
}

impl From<UserAttributes> for CommitAttributes {
    fn from(user_attributes: UserAttributes) -> Self {
        Self { user_attributes: Some(user_attributes), ..Self::default() }
    }
}

/// The optional parts of a commit.
#[derive(Debug, Clone, Default)]
#[doc(hidden)]
pub struct CommitOptions {
    /// Changes that the same command applies first.
    pub before: Vec<NameChange>,
    /// The new extended attributes. With `None`, an overwritten file keeps its own.
    pub user_attributes: Option<UserAttributes>,
    pub attribute_merge: Option<AttributeMerge>,
    pub etag: Option<ETag>,
    /// Keys that must exist before the command. Otherwise it fails with `KeyNotFound`.
    pub required_keys: Vec<Key>,
    /// An access key that must be valid and keep its S3 secret. Otherwise the command fails with `NotAuthenticated`.
    pub on_behalf_of: Option<S3Signer>,
    /// Whether the new contents are public.
    pub publishes: bool,
    pub anchoring: Anchoring,
    /// The lock of the new version. Without a retention, the bucket's default applies.
    pub lock: Option<ObjectLock>,
    pub imports: Option<VersionImport>,
    pub replaces_unfinished: Option<UnfinishedId>,
    /// See [`CommitAttributes::was_accepted`].
    pub was_accepted: bool,
    /// See [`CommitAttributes::stays_open`].
    pub stays_open: bool,
}
