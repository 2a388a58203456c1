//! The arguments of a commit that do not depend on the blob's contents.

use cairn_proto::records::{Attributes, ETag, Key, Precondition, UserAttributes};
use cairn_proto::wire::S3Signer;

use crate::client::keys::NameChange;

/// The key and the attributes that a commit gives to a blob.
#[derive(Debug, Clone)]
pub(crate) struct CommitTarget {
    pub key: Key,
    pub precondition: Precondition,
    pub attributes: Attributes,
    pub options: CommitOptions,
}

/// The optional parts of a commit.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommitOptions {
    /// Changes that the same command applies first.
    pub before: Vec<NameChange>,
    /// The new extended attributes. With `None`, an overwritten file keeps its own.
    pub user_attributes: Option<UserAttributes>,
    pub etag: Option<ETag>,
    /// Keys that must exist before the command. Otherwise it fails with `KeyNotFound`.
    pub required_keys: Vec<Key>,
    /// An access key that must be valid and keep its S3 secret. Otherwise the command fails with `NotAuthenticated`.
    pub on_behalf_of: Option<S3Signer>,
}
