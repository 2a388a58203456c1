//! Requests that an administrator's process sends for the holder of an access key. The masters authorize them as that
//! access key.
//!
//! The mark is a prefix of the path, because a daemon without delegation would ignore a header and use the sender's own rights.

use std::net::SocketAddr;

use http::{Request, Uri};

use super::Peer;
use super::requester::{CALLER_HEADER, attributed_caller, parse_caller};
use crate::Refusal;
use crate::ids::AccessKeyId;

/// The access key as which a client acts, and the address of its holder.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delegation {
    pub key: AccessKeyId,
    /// For the audit trail. Within [`super::Requester::attribute`], that requester's address replaces it.
    pub address: SocketAddr,
}

impl Delegation {
    /// The start of the path of a delegated request. The path of the method follows.
    pub const PATH_PREFIX: &'static str = "/as";

    /// Marks an outgoing request.
    pub(crate) fn mark<B>(self, request: &mut Request<B>) -> Result<(), http::Error> {
        let address = attributed_caller().as_ref().and_then(parse_caller).map_or(self.address, |(_, address)| address);
        let identity = Peer::Key(self.key).name().expect("an access key has a name");
        *request.uri_mut() = format!("{}{}", Self::PATH_PREFIX, request.uri().path()).parse()?;
        request.headers_mut().insert(CALLER_HEADER, format!("{identity} {address}").try_into()?);
        Ok(())
    }

    /// Removes the marks from an incoming request. Returns `None` if it is not delegated.
    pub(crate) fn take_from<B>(request: &mut Request<B>) -> Result<Option<Self>, Refusal> {
        let path = request.uri().path().strip_prefix(Self::PATH_PREFIX).filter(|path| path.starts_with('/'));
        let Some(uri) = path.map(str::parse::<Uri>) else { return Ok(None) };
        let caller = request.headers_mut().remove(CALLER_HEADER);
        let (Ok(uri), Some((Peer::Key(key), address))) = (uri, caller.as_ref().and_then(parse_caller)) else {
            return Err(Refusal::invalid(format!("a delegated request must name an access key in {CALLER_HEADER}")));
        };
        *request.uri_mut() = uri;
        Ok(Some(Self { key, address }))
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::{AccessKeyId, CALLER_HEADER, Delegation};

    #[test]
    fn marks_round_trip_and_must_name_an_access_key() {
        let delegation = Delegation { key: AccessKeyId::generate(), address: "127.0.0.1:1".parse().unwrap() };
        let mut request = Request::post("/cairn.v1.Metadata/List").body(()).unwrap();
        assert_eq!(Delegation::take_from(&mut request), Ok(None));
        delegation.mark(&mut request).unwrap();
        assert_eq!(request.uri(), "/as/cairn.v1.Metadata/List");
        assert_eq!(Delegation::take_from(&mut request), Ok(Some(delegation)));
        assert_eq!(request.uri(), "/cairn.v1.Metadata/List");
        for caller in ["", "administrator.cairn 127.0.0.1:1", "master.cairn 127.0.0.1:1", "anonymous 127.0.0.1:1"] {
            let mut request =
                Request::post("/as/cairn.v1.Metadata/List").header(CALLER_HEADER, caller).body(()).unwrap();
            assert!(Delegation::take_from(&mut request).is_err(), "{caller}");
        }
    }
}
