//! Authentication and authorization of connections and requests.
//!
//! Every process in a secured cluster has credentials: a certificate signed by the cluster's certificate authority, and
//! its private key. The certificate names the holder's role instead of a host, so hosts can change address. Connections
//! use mutual TLS 1.3.

mod acceptor;
mod authority;
mod authority_certificate;
mod authority_error;
mod caller;
#[doc(hidden)]
pub mod ciphers;
mod credentials;
mod credentials_file;
mod current_tls;
mod delegation;
mod grants;
mod guest;
mod invitation_token;
#[doc(hidden)]
pub mod key_file;
mod local_users;
mod monitoring_token;
mod needs;
mod peer;
mod pem_file;
mod pem_sections;
mod protection;
mod redaction;
mod refusal_log;
mod rejection;
mod requester;
mod secured_connector;
mod segment_tokens;
mod socket_owner;

pub use acceptor::Acceptor;
pub(crate) use acceptor::TLS_HANDSHAKE;
pub use authority::Authority;
pub use authority_certificate::AuthorityCertificate;
pub use authority_error::AuthorityError;
pub use caller::{Caller, Guard};
pub use credentials::{Credentials, CredentialsError};
pub use credentials_file::CredentialsFile;
#[doc(hidden)]
pub use delegation::Delegation;
#[doc(hidden)]
pub use grants::{MANAGE_VERSIONS, may_manage_versions};
pub use grants::{Right, is_granted, may_publish};
#[doc(hidden)]
pub use invitation_token::{InvitationToken, TokenError};
#[doc(hidden)]
pub use local_users::admit_local_user;
#[doc(hidden)]
pub use monitoring_token::InvalidToken;
pub(crate) use needs::AuthorizedRequest;
pub use needs::{Needs, Role};
pub use peer::Peer;
pub use pem_file::{SecretFileError, write_secret};
pub use protection::Protection;
pub use redaction::redact;
pub use refusal_log::RefusalLog;
pub use rejection::Rejection;
pub use requester::{AUDIT_TARGET, Requester};
pub(crate) use requester::{CALLER_HEADER, RemoteAddress, attributed_caller, truncate_for_log};
use secured_connector::SecuredConnector;
#[doc(hidden)]
pub use socket_owner::connection_owner;
