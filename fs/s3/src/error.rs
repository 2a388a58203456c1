//! S3 errors. Clients retry every 5xx status, so a failure that would repeat gets a 4xx status.

use cairn_client::ClientError;
use http::StatusCode;
use s3s::{S3Error, S3ErrorCode, s3_error};

/// Returns an error with a code that `s3s` does not know.
pub(super) fn custom(code: &'static str, status: StatusCode, message: impl Into<String>) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message.into());
    error.set_status_code(status);
    error
}

pub(super) fn no_such_bucket() -> S3Error {
    s3_error!(NoSuchBucket, "the bucket does not exist")
}

pub(super) fn no_such_key() -> S3Error {
    s3_error!(NoSuchKey, "the object does not exist")
}

pub(super) fn no_such_upload() -> S3Error {
    s3_error!(NoSuchUpload, "the upload does not exist; it was completed or aborted, or has expired")
}

pub(super) fn precondition_failed() -> S3Error {
    s3_error!(PreconditionFailed, "a condition of the request does not hold")
}

pub(super) fn payload_mismatch() -> S3Error {
    let message = "the body does not match x-amz-content-sha256";
    custom("XAmzContentSHA256Mismatch", StatusCode::BAD_REQUEST, message)
}

/// Returns the S3 error for a failed call to the cluster.
#[expect(clippy::needless_pass_by_value, reason = "an argument of `map_err`")]
pub(super) fn from_client(error: ClientError) -> S3Error {
    let message = error.to_string();
    let code = match error {
        ClientError::NoSpace { .. } if error.is_quota_exceeded() => {
            return custom("QuotaExceeded", StatusCode::FORBIDDEN, message);
        }
        ClientError::NoSpace { .. } => return custom("StorageFull", StatusCode::INSUFFICIENT_STORAGE, message),
        ClientError::KeyExists { .. } | ClientError::KeyChanged { .. } => S3ErrorCode::OperationAborted,
        ClientError::KeyNotFound { .. } | ClientError::BlobNotFound { .. } => return no_such_key(),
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
    S3Error::with_message(code, message)
}
