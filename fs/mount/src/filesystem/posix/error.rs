//! The errors of operations, and their errno values. The matches are exhaustive, so each new error must choose one.

use cairn_client::ClientError;
use cairn_proto::RefusalCause::{
    BucketHasVersions, CrossesPlacementBorder, DirectoryNotEmpty, IsDirectory, RenameDropsSettings, VersionLocked,
};
use nix::errno::Errno;

/// An error from a file system operation. [`FsError::errno`] maps it to the errno that programs receive.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FsError {
    /// The file does not exist.
    #[error("no such file")]
    NotFound,
    /// The file already exists.
    #[error("file already exists")]
    Exists,
    /// The name is too long for a directory entry.
    #[error("file name is too long: {length_bytes} bytes, but the limit is {limit_bytes}")]
    NameTooLong {
        /// The length of the name.
        length_bytes: usize,
        /// The maximum length of a name.
        limit_bytes: usize,
    },
    /// The name is not valid UTF-8.
    #[error("file name is not valid UTF-8")]
    NameNotUtf8,
    /// The name is not a valid key.
    #[error("invalid file name: {why}")]
    InvalidName {
        /// The reason why the name is invalid.
        why: String,
    },
    /// The operation would create a kind of file that the mount does not support.
    #[error("cannot create {what}")]
    NotPermitted {
        /// The kind of file that was requested.
        what: &'static str,
    },
    /// The operation is not supported.
    #[error("{what} is not supported")]
    Unsupported {
        /// The unsupported feature.
        what: &'static str,
    },
    /// The file has no extended attribute with this name.
    #[error("no such attribute")]
    NoAttribute,
    /// The writing process was killed, and the mount is configured to discard its uncommitted data.
    #[error("the writer was killed by signal {signal}; data written since the last commit was discarded")]
    WriterKilled {
        /// The number of the signal that killed the writer.
        signal: u32,
    },
    /// An argument is invalid.
    #[error("{why}")]
    InvalidArgument {
        /// The reason why the argument is invalid.
        why: &'static str,
    },
    /// A file or a hole would exceed its size limit.
    #[error("{what} of {length_bytes} bytes exceeds the limit of {limit_bytes} bytes")]
    TooLarge {
        /// The object that is too large: "a file" or "a hole".
        what: &'static str,
        /// The requested length.
        length_bytes: u64,
        /// The maximum length.
        limit_bytes: u64,
    },
    /// The handle does not exist or was not opened for this operation.
    #[error("the handle is not open for this operation")]
    BadHandle,
    /// The operation needs a file but was given the directory.
    #[error("is a directory")]
    IsDirectory,
    /// The operation needs the directory but was given a file.
    #[error("not a directory")]
    NotDirectory,
    /// The inode is stale. The kernel responds by looking the name up again and repeating the call.
    #[error("stale inode: the name may now refer to another file; look it up again")]
    LookAgain,
    /// Another client changed the key, so the data written on this mount cannot be committed.
    #[error("key {key:?} was changed by another client; reopen the file and write it again")]
    Replaced {
        /// The key that was changed.
        key: String,
    },
    /// An earlier operation on the file was interrupted and left it in an unknown state.
    #[error("an earlier operation on the file was interrupted; reopen the file and write it again")]
    Unfinished,
    /// The request timed out. The operation keeps running, and its outcome is unknown.
    #[error("request timed out after {deadline_ms} ms; the operation is still running and its outcome is unknown")]
    DeadlinePassed {
        /// The timeout in milliseconds.
        deadline_ms: u64,
    },
    /// The operation was cancelled because its caller had already timed out.
    #[error("the operation was cancelled because its caller timed out")]
    Abandoned,
    /// The operation panicked or found an inconsistent state.
    #[error("internal error: {why}")]
    Internal {
        /// A description of the fault.
        why: String,
    },
    /// The backing store returned an error.
    #[error(transparent)]
    Store(#[from] ClientError),
}

impl From<&FsError> for Errno {
    fn from(error: &FsError) -> Self {
        match error {
            FsError::NotFound => Self::ENOENT,
            FsError::Exists => Self::EEXIST,
            FsError::NameTooLong { .. } => Self::ENAMETOOLONG,
            FsError::NameNotUtf8 => Self::EILSEQ,
            FsError::InvalidName { .. } | FsError::InvalidArgument { .. } => Self::EINVAL,
            FsError::NotPermitted { .. } => Self::EPERM,
            FsError::Unsupported { .. } => Self::EOPNOTSUPP,
            FsError::NoAttribute => Self::ENODATA,
            FsError::WriterKilled { .. } => Self::ECANCELED,
            FsError::TooLarge { .. } => Self::EFBIG,
            FsError::BadHandle => Self::EBADF,
            FsError::IsDirectory => Self::EISDIR,
            FsError::NotDirectory => Self::ENOTDIR,
            FsError::LookAgain | FsError::Replaced { .. } => Self::ESTALE,
            FsError::Unfinished | FsError::Internal { .. } => Self::EIO,
            FsError::DeadlinePassed { .. } | FsError::Abandoned => Self::ETIMEDOUT,
            FsError::Store(error) => store_errno(error),
        }
    }
}

impl FsError {
    /// Returns true if the request was not applied, and may succeed once servers or free space are back.
    pub(crate) const fn is_temporary(&self) -> bool {
        use ClientError::{NoSpace, TargetsLost, TooFewChunks, TooFewNodes, Unavailable, Unreachable};
        let Self::Store(error) = self else { return false };
        matches!(
            error,
            Unreachable { .. }
                | Unavailable { .. }
                | TooFewNodes { .. }
                | TargetsLost { .. }
                | TooFewChunks { .. }
                | NoSpace { .. }
        )
    }

    /// Returns true if a quota or a full disk caused the error.
    pub(crate) const fn is_no_space(&self) -> bool {
        matches!(self, Self::Store(ClientError::NoSpace { .. }))
    }

    /// Returns true if the error refuses one change that does not fit, and leaves the file's earlier changes intact.
    pub(crate) const fn is_refusal(&self) -> bool {
        self.is_no_space() || matches!(self, Self::TooLarge { .. })
    }

    /// Returns true for errors that occur in normal operation and are not logged.
    #[must_use]
    pub fn is_ordinary(&self) -> bool {
        matches!(self, Self::NotFound | Self::Exists | Self::LookAgain | Self::NoAttribute)
    }

    /// Returns the errno that is reported to programs for this error.
    #[must_use]
    pub fn errno(&self) -> Errno {
        self.into()
    }
}

/// Returns the error of a rename, deletion or link that has changed nothing, because its file waits for an outage.
pub(crate) fn file_is_waiting() -> FsError {
    let why = "the file's last writes are waiting for masters or nodes; try again when those are back".to_owned();
    ClientError::Unavailable { what: "change the name", why }.into()
}

/// Returns the error of an `fsync` that has stored all present changes, but follows the loss of earlier ones.
pub(crate) fn writes_lost() -> FsError {
    let why = "earlier writes to it were lost; cairn status names the cause".to_owned();
    ClientError::Refused { what: "sync the file", why }.into()
}

/// Maps a changed or deleted key to [`FsError::LookAgain`]. Nothing has been written yet, so the kernel can repeat the
/// operation on the current file.
pub(crate) fn stale_if_key_changed(error: FsError) -> FsError {
    match error {
        FsError::Store(ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. }) => FsError::LookAgain,
        FsError::Store(ClientError::KeyExists { .. }) => FsError::Exists,
        other => other,
    }
}

/// Maps the store's errors for a missing or existing key to the corresponding file errors.
pub(crate) fn map_key_error(error: FsError) -> FsError {
    match error {
        FsError::Store(ClientError::KeyNotFound { .. }) => FsError::NotFound,
        FsError::Store(ClientError::KeyExists { .. }) => FsError::Exists,
        other => other,
    }
}

fn store_errno(error: &ClientError) -> Errno {
    match error {
        // The masters or the nodes that the layout needs are unreachable, and the file itself is fine. Programs print
        // "No route to host", and the log names the missing servers.
        ClientError::Unreachable { .. } | ClientError::Unavailable { .. } | ClientError::TooFewNodes { .. } => {
            Errno::EHOSTUNREACH
        }
        // The request may have been applied, so a program must check before it retries.
        ClientError::OutcomeUnknown { .. } => Errno::ETIMEDOUT,
        ClientError::KeyExists { .. } => Errno::EEXIST,
        ClientError::KeyNotFound { .. } => Errno::ENOENT,
        // An open handle keeps its blob alive, so a missing blob means a stale handle and not a missing name.
        ClientError::KeyChanged { .. } | ClientError::BlobNotFound { .. } => Errno::ESTALE,
        ClientError::InvalidRequest { .. } if error.has_cause(IsDirectory) => Errno::EISDIR,
        ClientError::InvalidKey { .. }
        | ClientError::InvalidLayout { .. }
        | ClientError::InvalidRequest { .. }
        | ClientError::ValueTooLong { .. } => Errno::EINVAL,
        ClientError::NoSpace { .. } if error.is_quota_exceeded() => Errno::EDQUOT,
        ClientError::NoSpace { .. } => Errno::ENOSPC,
        ClientError::AccessDenied { .. } | ClientError::NotAuthenticated { .. } => Errno::EACCES,
        // Not EEXIST, because the caller would not find the name.
        ClientError::Refused { .. } if error.is_key_reserved() => Errno::EBUSY,
        ClientError::Refused { .. } if error.has_cause(DirectoryNotEmpty) => Errno::ENOTEMPTY,
        ClientError::Refused { .. } if error.has_cause(CrossesPlacementBorder) => Errno::EXDEV,
        // Not EXDEV, after which `mv` would copy the files and delete the directory.
        ClientError::Refused { .. } if error.has_cause(RenameDropsSettings) => Errno::EPERM,
        // As for an immutable file, no right would help.
        ClientError::Refused { .. } if error.has_cause(VersionLocked) || error.has_cause(BucketHasVersions) => {
            Errno::EPERM
        }
        ClientError::TargetsLost { .. }
        | ClientError::TooFewChunks { .. }
        | ClientError::Corrupt { .. }
        | ClientError::SessionLost { .. }
        | ClientError::NodeRefused { .. }
        | ClientError::Refused { .. }
        | ClientError::Protocol { .. } => Errno::EIO,
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientError, Errno, FsError};

    #[test]
    fn file_over_a_marker_is_eisdir() {
        let error = ClientError::from_refusal("commit", super::IsDirectory.refusal(""));
        assert_eq!(FsError::Store(error).errno(), Errno::EISDIR);
    }

    #[test]
    fn full_cluster_is_enospc_and_not_eio() {
        let error = FsError::Store(ClientError::NoSpace { why: "node-1 is full".to_owned() });
        assert_eq!(error.errno(), Errno::ENOSPC);
    }

    #[test]
    fn too_few_nodes_error_names_missing_nodes() {
        let error = FsError::Store(ClientError::TooFewNodes {
            needed: "5".to_owned(),
            serving: "4".to_owned(),
            missing: "node-2, node-5".to_owned(),
        });
        assert_eq!(error.errno(), Errno::EHOSTUNREACH);
        assert!(error.to_string().contains("node-2, node-5"));
    }
}
