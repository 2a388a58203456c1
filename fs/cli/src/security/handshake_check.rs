//! Check that the masters accept new credentials, run before an access key is registered.

use std::path::Path;
use std::sync::Arc;

use cairn_client::{ClientError, ClientOptions};
use cairn_proto::security::{Credentials, Peer, Protection, Rejection};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::output::Failure;

/// Fails unless a master completes a TLS handshake with `pem`, which `authority` signed. Also succeeds on a cluster
/// without TLS, so that access keys can be created in advance.
pub(super) async fn check_accepted(options: &ClientOptions, pem: &str, authority: &Path) -> Result<(), Failure> {
    let protection = Protection::new(&Credentials::of_variable("the new access key", pem)?, false)?;
    let connector = Protection::over(Some(&protection), Arc::clone(&options.connector), Peer::Master);
    let mut handshakes: FuturesUnordered<_> = options.masters.iter().map(|master| connector.dial(master)).collect();
    let (mut rejection, mut why) = (None, String::new());
    while let Some(handshake) = handshakes.next().await {
        let Err(error) = handshake else { return Ok(()) };
        rejection = rejection.or(Rejection::find(&error));
        why = error.to_string();
    }
    match rejection {
        Some(Rejection::OutOfDate) => Err(Failure::usage(Rejection::OutOfDate)),
        Some(_) => Err(Failure::usage(format!(
            "{} is not the authority of this cluster, so no access key was created; pass the right file with \
             --authority, or first switch the masters to this authority",
            authority.display()
        ))),
        None if options.protection.is_none() => Ok(()),
        None => {
            let masters = options.masters.join(", ");
            Err(ClientError::Unreachable { what: "test the new access key", masters, why }.into())
        }
    }
}
