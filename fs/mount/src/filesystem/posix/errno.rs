//! The mapping from errors to errno values. The matches are exhaustive so that each new error must choose an errno.

use cairn_client::ClientError;
use nix::errno::Errno;

use super::error::FsError;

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
        ClientError::InvalidKey { .. }
        | ClientError::InvalidLayout { .. }
        | ClientError::InvalidRequest { .. }
        | ClientError::ValueTooLong { .. } => Errno::EINVAL,
        ClientError::NoSpace { .. } if error.is_quota_exceeded() => Errno::EDQUOT,
        ClientError::NoSpace { .. } => Errno::ENOSPC,
        ClientError::AccessDenied { .. } | ClientError::NotAuthenticated { .. } => Errno::EACCES,
        // Not EEXIST, because the caller would not find the name.
        ClientError::Refused { .. } if error.is_key_reserved() => Errno::EBUSY,
        ClientError::TargetsLost { .. }
        | ClientError::TooFewChunks { .. }
        | ClientError::Corrupt { .. }
        | ClientError::SessionLost { .. }
        | ClientError::NodeRefused { .. }
        | ClientError::Refused { .. }
        | ClientError::Protocol { .. } => Errno::EIO,
    }
}

impl FsError {
    /// Returns the errno that is reported to programs for this error.
    #[must_use]
    pub fn errno(&self) -> Errno {
        self.into()
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientError, Errno, FsError};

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
