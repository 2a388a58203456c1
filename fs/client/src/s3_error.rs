//! The S3 error for a failed call. The conversion is public, and only the crate of [`ClientError`] can implement it.

use http::StatusCode;
use s3s::{S3Error, S3ErrorCode, s3_error};

use crate::error::ClientError;

impl From<ClientError> for S3Error {
    fn from(error: ClientError) -> Self {
        let message = error.to_string();
        let code = match error {
            ClientError::NoSpace { .. } => {
                let (code, status) = if error.is_quota_exceeded() {
                    ("QuotaExceeded", StatusCode::FORBIDDEN)
                } else {
                    ("StorageFull", StatusCode::INSUFFICIENT_STORAGE)
                };
                let mut full = Self::with_message(S3ErrorCode::Custom(code.into()), message);
                full.set_status_code(status);
                return full;
            }
            ClientError::KeyExists { .. } | ClientError::KeyChanged { .. } => S3ErrorCode::OperationAborted,
            ClientError::KeyNotFound { .. } | ClientError::BlobNotFound { .. } => {
                return s3_error!(NoSuchKey, "the object does not exist");
            }
            ClientError::InvalidKey { .. } | ClientError::ValueTooLong { .. } => S3ErrorCode::InvalidArgument,
            ClientError::Unreachable { .. }
            | ClientError::Unavailable { .. }
            | ClientError::OutcomeUnknown { .. }
            | ClientError::TooFewNodes { .. }
            | ClientError::TargetsLost { .. }
            | ClientError::TooFewChunks { .. }
            | ClientError::SessionLost { .. }
            | ClientError::NodeRefused { .. }
            | ClientError::Refused { .. } => S3ErrorCode::ServiceUnavailable,
            // These concern the gateway's own credentials or requests, which the caller cannot correct.
            ClientError::AccessDenied { .. }
            | ClientError::NotAuthenticated { .. }
            | ClientError::InvalidLayout { .. }
            | ClientError::InvalidRequest { .. }
            | ClientError::Corrupt { .. }
            | ClientError::Protocol { .. } => S3ErrorCode::InternalError,
        };
        Self::with_message(code, message)
    }
}
