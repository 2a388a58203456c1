//! Converts the errors of the daemons' crates, on which `cairn_report` does not depend.

use std::path::Path;

use cairn_master::store::BackupFileError;
use cairn_report::Failure;

/// Converts an error from opening the backup of the metadata at `path`.
pub fn open_failure(path: &Path, error: BackupFileError) -> Failure {
    match error {
        BackupFileError::File(source) => Failure::file("read", path)(source),
        error => Failure::Backup { path: path.to_owned(), why: format!("{error}; use another backup") },
    }
}

/// Converts the error of an S3 gateway. The systemd unit does not restart a gateway after a usage error.
#[cfg(feature = "s3")]
pub fn gateway_failure(error: cairn_s3::GatewayError) -> Failure {
    use cairn_s3::GatewayError;

    match error {
        GatewayError::Client(error) => Failure::Client(error),
        GatewayError::Credentials(_) | GatewayError::NotAdministrator(_) => Failure::usage(error),
        // An address or a certificate may appear after the gateway's first start.
        GatewayError::Listen { .. } | GatewayError::Tls { .. } => Failure::other(error),
    }
}
