use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use super::config::InvalidConfig;
use crate::output::ExitStatus;

/// An error that keeps the S3 gateway from starting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GatewayError {
    /// The settings are out of range or contradict each other.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The address for S3 requests cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Listen { address: SocketAddr, source: io::Error },
    /// The certificate or the private key for HTTPS is unusable. `why` never quotes the file.
    #[error("cannot use {setting} = {}: {why}", .path.display())]
    Tls { setting: &'static str, path: PathBuf, why: String },
    /// The gateway's credentials do not allow reading S3 secrets.
    #[error(
        "the gateway needs an administrator's access key to check S3 signatures, but {0}; create one with `cairn key \
         create NAME --administrator`, and set access_key to its file"
    )]
    NotAdministrator(String),
}

impl GatewayError {
    /// Returns the exit code. The systemd unit does not restart a gateway after a usage error.
    pub(crate) fn exit_status(&self) -> ExitStatus {
        match self {
            Self::Config(_) | Self::NotAdministrator(_) => ExitStatus::Usage,
            // An address or a certificate may appear after the gateway's first start.
            Self::Listen { .. } | Self::Tls { .. } => ExitStatus::Failed,
        }
    }
}
