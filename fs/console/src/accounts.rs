//! Authenticates users, with the gateway's own rights.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Client, ClientError, CommitOptions};
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::{Peer, RefusalLog, Requester, Right, is_granted};
use cairn_proto::wire::{AccessKey, S3Signer};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::clock::{now_ms, whole_ms};
use crate::error::{Code, Error, Result, link_expired};
use crate::sign_in_limit::SignInLimit;
use crate::token::{self, Claims, Purpose};

/// Maximum number of access keys with one name whose secrets a sign-in compares.
const NAMESAKES_LIMIT: usize = 16;

/// The sender of a request, before it is authenticated.
#[derive(Debug, Clone)]
pub(crate) struct Visitor {
    pub(crate) address: std::net::SocketAddr,
    pub(crate) agent: Option<http::HeaderValue>,
}

impl Visitor {
    pub(crate) fn requester(&self, key: Option<AccessKeyId>) -> Requester {
        Requester::over_http(key.map_or(Peer::Stranger, Peer::Key), self.address, self.agent.clone())
    }
}

/// An access key as the elected master had it when a request arrived. It has no `Debug`, because of the secret.
#[derive(Clone)]
pub(crate) struct Account {
    pub(crate) id: AccessKeyId,
    pub(crate) key: AccessKey,
    pub(crate) secret: String,
    secret_version: u64,
    is_valid: bool,
}

impl Account {
    /// Returns whether the masters would grant `right`. It only serves to omit requests that they would refuse and audit.
    pub(crate) fn expects(&self, right: Right, start: &str) -> bool {
        self.key.administrator || is_granted(&self.key.grants, right, start)
    }

    /// Returns the options of a commit by a user of a gateway. Only such a commit opens the account of an upload, and
    /// under `worm` the user's session cannot replace its blob.
    pub(crate) fn commit_options(&self) -> CommitOptions {
        let signer = S3Signer { key_id: self.id.to_wire(), secret_version: self.secret_version };
        CommitOptions { on_behalf_of: Some(signer), ..CommitOptions::default() }
    }

    pub(crate) fn sign(&self, purpose: Purpose, expires_at_ms: u64, subject: impl Serialize) -> String {
        let claims = Claims { id: self.id.to_string(), secret_version: self.secret_version, expires_at_ms, subject };
        token::sign(purpose, &claims, &self.secret)
    }
}

pub(crate) struct Accounts {
    gateway: Client,
    declared_ids: Vec<String>,
    limit: Mutex<SignInLimit>,
    refusals: Arc<RefusalLog>,
}

impl Accounts {
    pub(crate) fn new(gateway: Client, declared_ids: Vec<String>) -> Self {
        Self { gateway, declared_ids, limit: Mutex::default(), refusals: RefusalLog::new() }
    }

    /// Returns the valid access key with `secret` whose S3 id or name is `user`. Failures are limited and audited.
    pub(crate) async fn check_secret(&self, visitor: &Visitor, user: &str, secret: &str) -> Result<Account> {
        // `user` is not logged, because users paste secrets into its field.
        let audit = |key, why: &str| self.refusals.request_refused(&visitor.requester(key), "ConsoleSignIn", why);
        let admit = |text: &str| {
            if self.limit.lock().admit(visitor.address.ip(), text, Instant::now()) {
                return Ok(());
            }
            audit(None, "too many failed sign-ins");
            Err(Code::SlowDown.because("too many sign-ins have failed; try again in a minute"))
        };
        let refund = |text: &str| self.limit.lock().refund(visitor.address.ip(), text);
        admit(user)?;
        let candidates = self.candidates(user).await.inspect_err(|_| refund(user))?;
        // A failure counts under the name of each candidate, so that the id of an access key adds no attempts.
        let mut counted = vec![user];
        if let Some(by_id) = candidates.first().filter(|first| first.key.name != user) {
            admit(&by_id.key.name)?;
            if candidates.len() == 1 {
                counted.drain(..).for_each(refund);
            }
            counted.push(&by_id.key.name);
        }
        let matching = candidates.iter().filter(|account| token::is_same_secret(secret, &account.secret));
        let Some(account) = matching.min_by_key(|account| !account.is_valid) else {
            match candidates.first() {
                Some(first) => audit(None, &format!("wrong secret for access key {:?} ({})", first.key.name, first.id)),
                None => audit(None, "the access key does not exist, or has no S3 secret"),
            }
            return Err(wrong_secret());
        };
        if !account.is_valid {
            let why = format!("access key {:?} is disabled or has expired", account.key.name);
            audit(Some(account.id), &why);
            return Err(Code::WrongSecret.because(format!("{why}; an administrator can enable or extend it")));
        }
        counted.into_iter().for_each(refund);
        Ok(account.clone())
    }

    /// Returns the valid access key that has signed `text` for `purpose`, and the claims.
    pub(crate) async fn check_token<T: DeserializeOwned>(
        &self,
        visitor: &Visitor,
        purpose: Purpose,
        text: &str,
    ) -> Result<(Account, Claims<T>)> {
        self.check_token_within(visitor, purpose, text, Duration::ZERO).await
    }

    /// Like [`Self::check_token`], but accepts `text` for `grace` after its expiry.
    pub(crate) async fn check_token_within<T: DeserializeOwned>(
        &self,
        visitor: &Visitor,
        purpose: Purpose,
        text: &str,
        grace: Duration,
    ) -> Result<(Account, Claims<T>)> {
        let ended = || match purpose {
            Purpose::SignIn => Code::SignedOut.because("you are not signed in, or no longer; sign in again"),
            Purpose::Download => link_expired(),
        };
        let is_current = |claims: &Claims<T>| now_ms() < claims.expires_at_ms.saturating_add(whole_ms(grace));
        let claims = token::unverified::<T>(text).filter(is_current).ok_or_else(ended)?;
        let account = self.find(&claims.id).await?;
        // An imported id can equal that of a disabled access key.
        let account = account.filter(|it| it.id.to_string() == claims.id && it.secret_version == claims.secret_version);
        let (key, why) = match account {
            Some(account) if !token::is_signed(purpose, text, &account.secret) => {
                (None, "the token's signature is wrong")
            }
            Some(account) if account.is_valid => return Ok((account, claims)),
            Some(account) => (Some(account.id), "the access key is disabled or has expired"),
            None => (None, "the token's S3 secret was replaced or removed"),
        };
        self.refusals.request_refused(&visitor.requester(key), "Console", why);
        Err(ended())
    }

    /// Returns true if `account` is known to have lost its validity or its secret.
    pub(crate) async fn has_ended(&self, account: &Account) -> bool {
        let found = self.gateway.s3_secret(account.id).await;
        found.is_ok_and(|found| !found.is_valid || found.secret_version != account.secret_version)
    }

    /// Returns whether the gateway's configuration declares the S3 id `id`.
    pub(crate) fn is_declared(&self, id: &str) -> bool {
        self.declared_ids.iter().any(|declared| declared == id)
    }

    /// Returns whether `id` is the gateway's own access key.
    pub(crate) fn is_gateway(&self, id: AccessKeyId) -> bool {
        self.gateway.own_access_key() == Some(id)
    }

    /// Returns the access key with the S3 id `user`, and then those with that name. Each has a secret.
    async fn candidates(&self, user: &str) -> Result<Vec<Account>> {
        let mut accounts = Vec::from_iter(self.find(user).await?);
        let listing = self.gateway.access_key_listing().await.map_err(|error| unavailable(&error))?;
        let is_named = |key: &&AccessKey| key.name == user && listing.ids_with_s3_secret.contains(&key.id);
        let mut named: Vec<&AccessKey> = listing.keys.iter().rev().filter(is_named).collect();
        named.sort_by_key(|key| key.disabled || key.is_expired(listing.now_ms));
        for id in named.iter().take(NAMESAKES_LIMIT).filter_map(|key| AccessKeyId::from_wire(&key.id).ok()) {
            accounts.extend(self.find(&id.to_string()).await?.filter(|account| account.id == id));
        }
        Ok(accounts)
    }

    /// Nothing is cached, so that changes apply at once.
    async fn find(&self, id: &str) -> Result<Option<Account>> {
        let found = self.gateway.s3_secret_of_signer(id).await.map_err(|error| unavailable(&error))?;
        let found = found.for_declarations(&self.declared_ids);
        let Some(key) = found.key else { return Ok(None) };
        let id = AccessKeyId::from_wire(&key.id).map_err(|error| Code::Internal.because(error))?;
        Ok(Some(Account {
            id,
            key,
            secret: found.secret,
            secret_version: found.secret_version,
            is_valid: found.is_valid,
        }))
    }
}

pub(crate) fn wrong_secret() -> Error {
    Code::WrongSecret.because("the access key or its secret is wrong; check both")
}

/// The sender is not authenticated yet, so only the log gets the cause, which names the masters.
fn unavailable(error: &ClientError) -> Error {
    tracing::debug!(%error, "cannot look up an access key");
    Code::Unavailable.because("the cluster does not respond; try again later, or run cairn status")
}
