//! A request of a signed-in user, and the state that all requests share.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{FoundBlob, KeyView, Point, Scope, VersionLookup};
use cairn_proto::records::Key;
use cairn_proto::security::Delegation;
use cairn_undo::{Exactness, check_version};
use http::HeaderMap;
use tokio::sync::Semaphore;

use crate::accounts::{Account, Accounts, Visitor};
use crate::clients::{Clients, UserClient};
use crate::error::{Code, Result};
use crate::input::Input;
use crate::lookups::Lookups;
use crate::messages::Messages;
use crate::points::At;

pub(crate) struct Shared {
    pub(crate) accounts: Accounts,
    pub(crate) clients: Clients,
    pub(crate) lookups: Lookups,
    pub(crate) s3: S3Address,
    pub(crate) client_timeout: Duration,
    /// One permit for each running search of the changes.
    pub(crate) searches: Semaphore,
    /// One permit for each byte that the lists of the running ZIP downloads may use.
    pub(crate) archive_memory: Arc<Semaphore>,
}

/// The address at which users reach the gateway's S3 port.
pub(crate) struct S3Address {
    pub(crate) public_url: Option<String>,
    pub(crate) is_https: bool,
    pub(crate) port: u16,
    pub(crate) region: String,
}

/// A request that is not authenticated yet.
pub(crate) struct Visit {
    pub(crate) shared: Arc<Shared>,
    pub(crate) visitor: Visitor,
    pub(crate) headers: HeaderMap,
    pub(crate) input: Input,
}

pub(crate) struct Call {
    pub(crate) shared: Arc<Shared>,
    pub(crate) visitor: Visitor,
    pub(crate) headers: HeaderMap,
    pub(crate) input: Input,
    pub(crate) user: User,
}

#[derive(Clone)]
pub(crate) struct User {
    pub(crate) account: Account,
    /// The end of the token.
    pub(crate) expires_at_ms: u64,
    pub(crate) delegation: Delegation,
    pub(crate) client: Arc<UserClient>,
}

impl Visit {
    pub(crate) fn signed_in(self, account: Account, expires_at_ms: u64) -> Call {
        let Self { shared, visitor, headers, input } = self;
        let delegation = Delegation { key: account.id, address: visitor.address };
        let client = shared.clients.shared(delegation, &account.key);
        Call { shared, visitor, headers, input, user: User { account, expires_at_ms, delegation, client } }
    }
}

impl User {
    /// Returns the state `at` of the keys that begin with `start`.
    pub(crate) async fn view(&self, start: &str, at: &At) -> Result<KeyView> {
        match at {
            At::Now => Ok(self.client.view()),
            At::Past(point) => Ok(self.client.view_under(start, point).await?),
            At::Object(_) => Err(Code::Invalid.because("a version of an object is no state of a directory")),
        }
    }

    /// Looks up the contents that `key` had `at` a point.
    pub(crate) async fn open(&self, key: &Key, at: &At) -> Result<Arc<FoundBlob>> {
        if let At::Past(point) = at {
            check_version(&self.client, key, Some(point)).await?;
        }
        let found = if let At::Object(id) = at {
            match self.client.look_up_object_version(key, Some(*id)).await? {
                VersionLookup::Found(found, _) => Some(found),
                VersionLookup::DeleteMarker(_) | VersionLookup::Missing => None,
            }
        } else {
            let view = self.view(key.as_str(), at).await?;
            let found = view.look_up(key).await?;
            // A version number names one version, whose existence is checked above.
            if !matches!(at, At::Past(Point::Index(_))) {
                Exactness::Required.check(&view, Scope::Key(key), &Messages::default()).await?;
            }
            found
        };
        let why = if *at == At::Now { "the file does not exist" } else { "the file did not exist at that point" };
        found.map(Arc::new).ok_or_else(|| Code::NotFound.because(format!("{why}; see its versions")))
    }
}
