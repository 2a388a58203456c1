//! The S3 error for a failed call of the client.

use cairn_client::ClientError;
use cairn_proto::RefusalCause;
use http::StatusCode;
use s3s::{S3Error, S3ErrorCode, s3_error};

use super::custom;

/// The refusals that the caller can correct, whose messages name no daemon.
const CODES_OF_CAUSES: [(RefusalCause, S3ErrorCode); 8] = [
    (RefusalCause::VersionLocked, S3ErrorCode::AccessDenied),
    (RefusalCause::NoObjectLock, S3ErrorCode::InvalidRequest),
    (RefusalCause::LockNeedsVersioning, S3ErrorCode::InvalidBucketState),
    (RefusalCause::DeleteMarker, S3ErrorCode::MethodNotAllowed),
    (RefusalCause::BucketHasVersions, S3ErrorCode::BucketNotEmpty),
    (RefusalCause::MayNotManageVersions, S3ErrorCode::AccessDenied),
    (RefusalCause::IsDirectory, S3ErrorCode::InvalidRequest),
    (RefusalCause::CrossesPlacementBorder, S3ErrorCode::InvalidRequest),
];

pub(crate) fn to_s3(error: ClientError) -> S3Error {
    let message = error.to_string();
    if let Some((_, code)) = CODES_OF_CAUSES.into_iter().find(|(cause, _)| error.has_cause(*cause)) {
        return S3Error::with_message(code, message);
    }
    // The cause may name daemons and their addresses, so the caller does not get it.
    let concealed = |error: ClientError, code, message: &'static str| {
        let mut concealed = S3Error::with_message(code, message);
        concealed.set_source(Box::new(error));
        concealed
    };
    match &error {
        ClientError::NoSpace { .. } if error.is_quota_exceeded() => {
            custom("QuotaExceeded", StatusCode::FORBIDDEN, message)
        }
        ClientError::NoSpace { .. } if error.has_cause(RefusalCause::PoolIsFull) => {
            custom("StorageFull", StatusCode::INSUFFICIENT_STORAGE, message)
        }
        ClientError::NoSpace { .. } => {
            let mut full =
                concealed(error, S3ErrorCode::Custom("StorageFull".into()), "no space left; delete files or add space");
            full.set_status_code(StatusCode::INSUFFICIENT_STORAGE);
            full
        }
        ClientError::KeyExists { .. } | ClientError::KeyChanged { .. } => {
            S3Error::with_message(S3ErrorCode::OperationAborted, message)
        }
        ClientError::KeyNotFound { .. } | ClientError::BlobNotFound { .. } => {
            s3_error!(NoSuchKey, "the object does not exist")
        }
        ClientError::InvalidKey { .. } | ClientError::ValueTooLong { .. } => {
            S3Error::with_message(S3ErrorCode::InvalidArgument, message)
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
            error,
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
            concealed(error, S3ErrorCode::InternalError, "the request failed in the cluster; see the gateway's log")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientError, to_s3};

    #[test]
    fn file_over_a_marker_is_the_callers_fault() {
        let error = to_s3(ClientError::from_refusal("commit", super::RefusalCause::IsDirectory.refusal("")));
        assert_eq!(*error.code(), super::S3ErrorCode::InvalidRequest);
    }

    #[test]
    fn only_the_cause_names_a_daemon() {
        let why = || "node-1".to_owned();
        for error in [ClientError::NoSpace { why: why() }, ClientError::Unavailable { what: "write", why: why() }] {
            let error = to_s3(error);
            assert!(
                !error.message().unwrap().contains("node-1") && error.source().unwrap().to_string().contains("node-1")
            );
        }
    }
}
