use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// An error that keeps the S3 gateway from starting.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// The masters cannot be used, or refuse the gateway.
    #[error(transparent)]
    Client(#[from] cairn_client::ClientError),
    /// The access key is unreadable or invalid.
    #[error(transparent)]
    Credentials(#[from] cairn_proto::security::CredentialsError),
    /// The address for S3 requests cannot be bound.
    #[error("cannot listen on {address}: {source}{}", cairn_proto::transport::listen_advice(.source))]
    Listen { address: SocketAddr, source: io::Error },
    /// The certificate or the private key for HTTPS is unusable. `why` never quotes the file.
    #[error("cannot use {setting} = {}: {why}", .path.display())]
    Tls { setting: &'static str, path: PathBuf, why: String },
    /// The gateway's credentials do not allow reading S3 secrets.
    #[error(
        "the gateway needs an administrator's access key to check S3 signatures, but {0}; create one with \
         `cairn access-key create NAME --administrator`, and set access_key to its file"
    )]
    NotAdministrator(String),
}
