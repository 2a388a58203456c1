//! Who is at the other end of a connection, and what that allows.
//!
//! Every process of a secured cluster has credentials: a certificate that the cluster's authority signed, and its key. The
//! name in the certificate says what its holder is, and no host, so that hosts can move. Connections are encrypted by TLS 1.3,
//! and each end checks the certificate of the other.

mod access_key;
mod authority;
mod authority_certificate;
mod caller;
mod credentials;
mod credentials_file;
mod current_tls;
mod door;
mod grants;
mod needs;
mod peer;
mod pem_file;
mod pem_sections;
mod protection;
mod redaction;
mod refusal_log;
mod rejection;
mod requester;
mod rewound;
mod secured_connector;
mod segment_tokens;
mod tls;

pub use authority::{Authority, AuthorityError};
pub use authority_certificate::AuthorityCertificate;
pub use caller::{Caller, Guard};
pub use credentials::{Credentials, CredentialsError};
pub use credentials_file::CredentialsFile;
pub use door::Door;
pub use grants::{Right, is_granted};
pub(crate) use needs::Guarded;
pub use needs::{Needs, Role};
pub use peer::Peer;
pub use pem_file::{SecretFileError, write_secret};
pub use protection::Protection;
pub use redaction::redact;
use refusal_log::RefusalLog;
pub use rejection::Rejection;
pub use requester::{AUDIT_TARGET, Requester};
pub(crate) use requester::{RemoteAddress, clipped};
use secured_connector::SecuredConnector;
