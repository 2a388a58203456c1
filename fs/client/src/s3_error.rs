//! The S3 error for a failed call. The conversion is public, and only the crate of [`ClientError`] can implement it.

use cairn_proto::RefusalCause;
use http::StatusCode;
use s3s::{S3Error, S3ErrorCode, s3_error};

use crate::error::ClientError;

/// The refusals that the caller can correct, whose messages name no daemon.
const VERSIONING_CODES: [(RefusalCause, S3ErrorCode); 6] = [
    (RefusalCause::VersionLocked, S3ErrorCode::AccessDenied),
    (RefusalCause::NoObjectLock, S3ErrorCode::InvalidRequest),
    (RefusalCause::LockNeedsVersioning, S3ErrorCode::InvalidBucketState),
    (RefusalCause::DeleteMarker, S3ErrorCode::MethodNotAllowed),
    (RefusalCause::BucketHasVersions, S3ErrorCode::BucketNotEmpty),
    (RefusalCause::MayNotManageVersions, S3ErrorCode::AccessDenied),
];

impl From<ClientError> for S3Error {
    fn from(error: ClientError) -> Self {
        let message = error.to_string();
        if let Some((_, code)) = VERSIONING_CODES.into_iter().find(|(cause, _)| error.has_cause(*cause)) {
            return Self::with_message(code, message);
        }
        // The cause may name daemons and their addresses, so the caller does not get it.
        let concealed = |code, message: &'static str| {
            let mut concealed = Self::with_message(code, message);
            concealed.set_source(Box::new(error.clone()));
            concealed
        };
        let with_status = |mut error: Self, status| {
            error.set_status_code(status);
            error
        };
        match &error {
            ClientError::NoSpace { .. } if error.is_quota_exceeded() => with_status(
                Self::with_message(S3ErrorCode::Custom("QuotaExceeded".into()), message),
                StatusCode::FORBIDDEN,
            ),
            ClientError::NoSpace { .. } => {
                let full =
                    concealed(S3ErrorCode::Custom("StorageFull".into()), "no space left; delete files or add space");
                with_status(full, StatusCode::INSUFFICIENT_STORAGE)
            }
            ClientError::KeyExists { .. } | ClientError::KeyChanged { .. } => {
                Self::with_message(S3ErrorCode::OperationAborted, message)
            }
            ClientError::KeyNotFound { .. } | ClientError::BlobNotFound { .. } => {
                s3_error!(NoSuchKey, "the object does not exist")
            }
            ClientError::InvalidKey { .. } | ClientError::ValueTooLong { .. } => {
                Self::with_message(S3ErrorCode::InvalidArgument, message)
            }
            ClientError::Unreachable { .. }
            | ClientError::Unavailable { .. }
            | ClientError::OutcomeUnknown { .. }
            | ClientError::TooFewNodes { .. }
            | ClientError::TargetsLost { .. }
            | ClientError::TooFewChunks { .. }
            | ClientError::SessionLost { .. }
            | ClientError::NodeRefused { .. }
            | ClientError::Refused { .. } => concealed(
                S3ErrorCode::ServiceUnavailable,
                "the cluster cannot serve the request now; try again, or see the gateway's log",
            ),
            // These concern the gateway's own credentials or requests, which the caller cannot correct.
            ClientError::AccessDenied { .. }
            | ClientError::NotAuthenticated { .. }
            | ClientError::InvalidLayout { .. }
            | ClientError::InvalidRequest { .. }
            | ClientError::Corrupt { .. }
            | ClientError::Protocol { .. } => {
                concealed(S3ErrorCode::InternalError, "the request failed in the cluster; see the gateway's log")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientError, S3Error};

    #[test]
    fn only_the_cause_names_a_daemon() {
        let why = || "node-1".to_owned();
        for error in [ClientError::NoSpace { why: why() }, ClientError::Unavailable { what: "write", why: why() }] {
            let error = S3Error::from(error);
            assert!(
                !error.message().unwrap().contains("node-1") && error.source().unwrap().to_string().contains("node-1")
            );
        }
    }
}
