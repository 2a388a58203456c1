//! S3 errors. Clients retry every 5xx status, so a failure that would repeat gets a 4xx status.

mod from_client;

use http::StatusCode;
use s3s::{S3Error, S3ErrorCode, s3_error};

pub(super) use self::from_client::to_s3;

/// Returns an error with a code that `s3s` does not know.
pub(super) fn custom(code: &'static str, status: StatusCode, message: impl Into<String>) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message.into());
    error.set_status_code(status);
    error
}

pub(super) fn no_elected_master() -> S3Error {
    s3_error!(ServiceUnavailable, "the gateway gets no response from an elected master; try again, or see its /readyz")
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

pub(super) fn past_date() -> S3Error {
    s3_error!(InvalidArgument, "the retention must end in the future")
}

pub(super) fn payload_mismatch() -> S3Error {
    let message = "the body does not match x-amz-content-sha256";
    custom("XAmzContentSHA256Mismatch", StatusCode::BAD_REQUEST, message)
}
