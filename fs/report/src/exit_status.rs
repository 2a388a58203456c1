use std::process::ExitCode;

use cairn_client::ClientError;
use cairn_proto::RefusalCause;

/// The exit code of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ExitStatus {
    /// The command succeeded.
    Done = 0,
    /// The command failed for a reason without a more specific code.
    Failed = 1,
    /// The command line or a configuration file is invalid.
    Usage = 2,
    /// The key does not exist.
    NotFound = 3,
    /// The key already exists.
    Exists = 4,
    /// The cluster is reachable, but degraded or not ready for the operation.
    NotReady = 5,
    /// No master responds, or none is configured.
    Unreachable = 6,
}

impl ExitStatus {
    /// Converts the exit code of a `cairn` child process. Unknown codes map to `Failed`.
    pub fn from_code(code: i32) -> Self {
        match code {
            0 => Self::Done,
            2 => Self::Usage,
            3 => Self::NotFound,
            4 => Self::Exists,
            5 => Self::NotReady,
            6 => Self::Unreachable,
            _ => Self::Failed,
        }
    }
}

impl From<&ClientError> for ExitStatus {
    fn from(error: &ClientError) -> Self {
        if error.has_cause(RefusalCause::VersionLocked) || error.has_cause(RefusalCause::BucketHasVersions) {
            return Self::NotReady;
        }
        match error {
            ClientError::Unreachable { .. } => Self::Unreachable,
            ClientError::Unavailable { .. }
            | ClientError::TooFewNodes { .. }
            | ClientError::NodeRefused { .. }
            | ClientError::TargetsLost { .. }
            | ClientError::TooFewChunks { .. } => Self::NotReady,
            ClientError::KeyExists { .. } => Self::Exists,
            ClientError::KeyNotFound { .. } | ClientError::BlobNotFound { .. } => Self::NotFound,
            ClientError::InvalidKey { .. } | ClientError::InvalidLayout { .. } | ClientError::InvalidRequest { .. } => {
                Self::Usage
            }
            ClientError::OutcomeUnknown { .. }
            | ClientError::KeyChanged { .. }
            | ClientError::ValueTooLong { .. }
            | ClientError::NoSpace { .. }
            | ClientError::Corrupt { .. }
            | ClientError::SessionLost { .. }
            | ClientError::AccessDenied { .. }
            | ClientError::NotAuthenticated { .. }
            | ClientError::Refused { .. }
            | ClientError::Protocol { .. } => Self::Failed,
        }
    }
}

impl From<ExitStatus> for ExitCode {
    fn from(status: ExitStatus) -> Self {
        Self::from(status as u8)
    }
}

#[cfg(test)]
mod tests {
    use cairn_client::ClientError;

    use super::ExitStatus;

    #[test]
    fn exit_codes_are_stable() {
        use ExitStatus::{Done, Exists, Failed, NotFound, NotReady, Unreachable, Usage};
        let codes = [Done, Failed, Usage, NotFound, Exists, NotReady, Unreachable].map(|status| status as u8);
        assert_eq!(codes, [0, 1, 2, 3, 4, 5, 6]);
        for code in 0..=6 {
            assert_eq!(i32::from(ExitStatus::from_code(code) as u8), code);
        }
        assert_eq!(ExitStatus::from_code(130), Failed);
    }

    #[test]
    fn errors_map_to_the_exit_code_of_their_kind() {
        let status = |error: ClientError| ExitStatus::from(&error);
        let (key, why) = ("k".to_owned(), "w".to_owned());
        assert_eq!(status(ClientError::KeyNotFound { key: key.clone() }), ExitStatus::NotFound);
        assert_eq!(status(ClientError::KeyExists { key }), ExitStatus::Exists);
        assert_eq!(status(ClientError::NoSpace { why: why.clone() }), ExitStatus::Failed);
        assert_eq!(status(ClientError::Unavailable { what: "look", why: why.clone() }), ExitStatus::NotReady);
        let unreachable = ClientError::Unreachable { what: "look", masters: String::new(), why };
        assert_eq!(status(unreachable), ExitStatus::Unreachable);
    }
}
