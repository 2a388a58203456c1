//! The arguments of a commit that do not depend on the blob's contents.

use cairn_proto::records::{AttributeMerge, Attributes, ETag, Key, Precondition, UserAttributes};
use cairn_proto::wire::S3Signer;

use crate::directories::Anchor;
use crate::keys::NameChange;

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
pub struct Anchoring {
    /// The file whose renames the commit's key follows. Masters before state format 6 ignore it.
    pub anchor: Option<Anchor>,
    /// Whether the commit fails with `KeyNotFound` unless a key begins with the commit's key.
    pub marks_existing_directory: bool,
    /// Whether a commit of the key `a` fails with `KeyExists` if `a/` exists, and the reverse.
    pub excludes_namesake: bool,
    /// Whether the caller shows something else under the key. [`Client::made_change`](crate::Client::made_change)
    /// is then false for the commit, as it is if the anchor has moved.
    pub is_displaced: bool,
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
    /// Limits the attributes that the commit changes. Masters before state format 6 ignore it.
    pub merge: Option<AttributeMerge>,
}

impl From<UserAttributes> for CommitAttributes {
    fn from(user_attributes: UserAttributes) -> Self {
        Self { user_attributes: Some(user_attributes), merge: None }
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
    pub anchoring: Anchoring,
}
