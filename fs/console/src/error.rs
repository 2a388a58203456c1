//! The errors of the routes.

use std::fmt::Display;

use cairn_client::{ClientError, HistoryError};
use cairn_proto::RefusalCause;
use cairn_proto::records::InvalidKey;
use cairn_report::{ExitStatus, Failure};
use http::StatusCode;
use serde::Serialize;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// The kind of an error, by which the page chooses its next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Code {
    Invalid,
    SignedOut,
    Denied,
    WrongSecret,
    NotFound,
    Exists,
    Changed,
    Refused,
    /// The history no longer has the exact state of some files.
    Inexact,
    TooLarge,
    SlowDown,
    NoSpace,
    Unavailable,
    Internal,
}

#[derive(Debug, Serialize)]
pub(crate) struct Error {
    #[serde(rename = "error")]
    pub(crate) code: Code,
    pub(crate) message: String,
    /// The number of keys that the request has deleted before it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deleted: Option<usize>,
    /// Whether the request has left an incomplete copy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_partial: bool,
    /// The contents of the file that an upload would replace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) blob: Option<String>,
}

impl Code {
    pub(crate) fn because(self, message: impl Display) -> Error {
        Error { code: self, message: message.to_string(), deleted: None, is_partial: false, blob: None }
    }

    pub(crate) const fn status(self) -> StatusCode {
        match self {
            Self::Invalid => StatusCode::BAD_REQUEST,
            Self::SignedOut => StatusCode::UNAUTHORIZED,
            Self::Denied | Self::WrongSecret => StatusCode::FORBIDDEN,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Exists | Self::Changed | Self::Refused | Self::Inexact => StatusCode::CONFLICT,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::SlowDown => StatusCode::TOO_MANY_REQUESTS,
            Self::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// Returns the error of an action on contents that the file no longer has.
pub(crate) fn changed() -> Error {
    Code::Changed.because("the file has changed since it was shown; reload the page, and check it first")
}

pub(crate) fn link_expired() -> Error {
    Code::SignedOut.because("this link has expired; download the file in the console again")
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        let code = match &error {
            ClientError::KeyChanged { .. } => return changed(),
            ClientError::NotAuthenticated { .. } => Code::SignedOut,
            ClientError::AccessDenied { .. } => Code::Denied,
            _ if error.has_cause(RefusalCause::VersionLocked) => Code::Denied,
            ClientError::KeyNotFound { .. } | ClientError::BlobNotFound { .. } => Code::NotFound,
            ClientError::KeyExists { .. } => Code::Exists,
            ClientError::InvalidKey { .. } | ClientError::InvalidRequest { .. } => Code::Invalid,
            ClientError::NoSpace { .. } => Code::NoSpace,
            ClientError::OutcomeUnknown { .. } => Code::Unavailable,
            _ if error.is_retryable() => Code::Unavailable,
            ClientError::Refused { .. } => Code::Refused,
            _ => Code::Internal,
        };
        // The log keeps the nodes, addresses and ids that the user's message omits.
        if [Code::Unavailable, Code::Internal].contains(&code) {
            tracing::info!(%error, "the cluster failed a request of the console");
        }
        code.because(in_plain_words(&error))
    }
}

/// Describes `error` without the terms of the cluster's interior, such as blobs, segments and sessions.
pub(crate) fn in_plain_words(error: &ClientError) -> String {
    let with_overview = |fault: &str| format!("{fault}; try again later, or see the Overview");
    match error {
        ClientError::KeyExists { key } => format!("{key:?} exists already; choose another name"),
        ClientError::KeyNotFound { key } => format!("{key:?} does not exist; reload the page"),
        ClientError::KeyChanged { key } => format!("another writer has changed {key:?}; check it first"),
        ClientError::BlobNotFound { .. } => "the file was deleted or replaced; reload the page".to_owned(),
        ClientError::InvalidKey { why } => format!("the name is invalid: {why}"),
        ClientError::Unreachable { .. } | ClientError::Unavailable { .. } | ClientError::SessionLost { .. } => {
            with_overview("the cluster does not respond")
        }
        ClientError::OutcomeUnknown { .. } => {
            "the cluster has not confirmed this, so it may or may not have happened; reload the page to check"
                .to_owned()
        }
        ClientError::TooFewNodes { .. } | ClientError::TargetsLost { .. } => {
            with_overview("too few disks accept new data")
        }
        ClientError::TooFewChunks { .. } => with_overview("too many disks of this file are unavailable"),
        ClientError::Corrupt { .. } => "the file is damaged; ask an administrator to run cairn fsck".to_owned(),
        ClientError::AccessDenied { what, why }
        | ClientError::NotAuthenticated { what, why }
        | ClientError::Refused { what, why } => {
            let what = what.replace("commit the", "store the").replace("the blob", "the file");
            // The console creates snapshots only to read one state.
            let what = what.replace("create the snapshot", "read the files");
            format!("cannot {}: {why}", what.replace("the key", "the file"))
        }
        _ => error.to_string(),
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let code = match (&failure, failure.exit_status()) {
            (Failure::Client(error), _) => return error.clone().into(),
            (Failure::Inexact { why, .. }, _) => {
                return Code::Inexact.because(format!("{why}; choose another moment, or one of a file's versions"));
            }
            (_, ExitStatus::Usage) => Code::Invalid,
            (_, ExitStatus::NotFound) => Code::NotFound,
            (_, ExitStatus::Exists) => Code::Exists,
            _ => Code::Refused,
        };
        code.because(failure)
    }
}

impl From<HistoryError> for Error {
    fn from(error: HistoryError) -> Self {
        Failure::from(error).into()
    }
}

impl From<InvalidKey> for Error {
    fn from(error: InvalidKey) -> Self {
        Code::Invalid.because(error)
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SessionId;

    use super::{ClientError, Error};

    #[test]
    fn messages_have_no_internal_words() {
        let (what, why) = ("commit the blob", "the reason".to_owned());
        let refusal = Error::from(ClientError::Refused { what, why: why.clone() });
        assert_eq!(refusal.message, "cannot store the file: the reason");
        for error in [
            ClientError::AccessDenied { what: "look up the blob", why: why.clone() },
            ClientError::AccessDenied { what: "create the snapshot", why: why.clone() },
            ClientError::Unreachable { what, masters: "127.0.0.1:1".to_owned(), why: why.clone() },
            ClientError::OutcomeUnknown { what, why },
            ClientError::BlobNotFound { blob: "1".to_owned() },
            ClientError::SessionLost { session: SessionId(1) },
        ] {
            let message = Error::from(error).message;
            let words = ["blob", "commit", "session", "snapshot", "127"];
            assert!(words.iter().all(|word| !message.contains(word)), "{message}");
        }
    }
}
