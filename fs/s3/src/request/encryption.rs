//! The header of SSE-S3, in requests and responses.

use http::{HeaderMap, HeaderValue, Response};
use s3s::dto::ServerSideEncryption;
use s3s::{Body, S3Result};

use super::query::Parameters;
use crate::store::Caller;

const HEADER: &str = "x-amz-server-side-encryption";
/// The operations whose responses have the header.
const REPORTING_OPERATIONS: [&str; 9] = [
    "CompleteMultipartUpload",
    "CopyObject",
    "CreateMultipartUpload",
    "GetObject",
    "HeadObject",
    "PostObject",
    "PutObject",
    "UploadPart",
    "UploadPartCopy",
];

/// Fails if a request asks for encryption and the cluster does not provide it.
pub(crate) fn check_encryption(caller: &Caller, headers: &HeaderMap, parameters: &Parameters) -> S3Result {
    let is_requested = headers.get_all(HEADER).iter().any(|value| !value.is_empty())
        || parameters.iter().any(|(name, value)| name.eq_ignore_ascii_case(HEADER) && !value.is_empty());
    if is_requested { caller.require_encryption() } else { Ok(()) }
}

/// Adds the header to the successful response of `operation` if the cluster provides encryption.
pub(crate) fn report_encryption(caller: &Caller, operation: &str, response: &mut Response<Body>) {
    let has_succeeded = response.status().is_success() || response.status().is_redirection();
    if caller.has_encryption() && has_succeeded && REPORTING_OPERATIONS.contains(&operation) {
        response.headers_mut().insert(HEADER, HeaderValue::from_static(ServerSideEncryption::AES256));
    }
}
