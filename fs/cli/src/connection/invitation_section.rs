//! The section `[invitation]` of a client's configuration.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The defaults for the mounts of an invited person.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct InvitedMount {
    /// The directory whose mounts use this file in preference to all others.
    pub(crate) mount_point: PathBuf,
    /// The keys that a mount shows.
    pub(crate) prefix: String,
    /// The prefixes in which the access key may write.
    pub(crate) writable: Vec<String>,
}
