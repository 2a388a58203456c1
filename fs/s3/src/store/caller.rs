//! The access key that signed a request, and its rights.

use std::net::SocketAddr;
use std::sync::Arc;

use cairn_client::{Client, ClientError, Key};
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::{Right, is_granted};
use cairn_proto::wire::{AccessKey, S3Signer};
use s3s::auth::SecretKey;
use s3s::{S3Result, s3_error};

use crate::model::conditions::WriteCondition;

/// An access key as the elected master had it when a request arrived.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub id: AccessKeyId,
    key: Arc<AccessKey>,
    is_valid: bool,
    secret_version: u64,
}

impl Caller {
    /// Looks up the access key that a request from `remote` names. Nothing is cached, so that changes apply at once.
    pub(crate) async fn find(client: &Client, id: &str, remote: SocketAddr) -> S3Result<(Self, SecretKey)> {
        let unknown = || s3_error!(InvalidAccessKeyId, "the access key does not exist, or has no S3 secret");
        let id: AccessKeyId = id.parse().map_err(|_| unknown())?;
        // The sender is not authenticated yet, so only the log gets the cause, which names the masters.
        let unavailable = |error: ClientError| {
            tracing::debug!(%error, %remote, "cannot look up an access key");
            s3_error!(
                ServiceUnavailable,
                "the gateway gets no response from an elected master; try again, or see its /readyz"
            )
        };
        let found = client.s3_secret(id).await.map_err(unavailable)?;
        let key = Arc::new(found.key.ok_or_else(unknown)?);
        Ok((Self { id, key, is_valid: found.is_valid, secret_version: found.secret_version }, found.secret.into()))
    }

    pub(crate) fn name(&self) -> &str {
        &self.key.name
    }

    pub(super) fn signer(&self) -> S3Signer {
        S3Signer { key_id: self.id.to_wire(), secret_version: self.secret_version }
    }

    /// Fails if the access key is disabled or has expired.
    pub(crate) fn require_valid(&self) -> S3Result {
        if self.is_valid {
            return Ok(());
        }
        Err(s3_error!(AccessDenied, "access key {:?} is disabled or has expired", self.key.name))
    }

    /// Fails if the access key has become invalid since the request arrived. Passes if the masters do not respond,
    /// because a mount also keeps reading then.
    pub(crate) async fn revalidate(&self, client: &Client) -> S3Result {
        match client.s3_secret(self.id).await {
            Ok(found) if found.secret_version != self.secret_version => {
                Err(s3_error!(AccessDenied, "the S3 secret of access key {:?} was replaced or removed", self.key.name))
            }
            Ok(found) => Self { is_valid: found.is_valid, ..self.clone() }.require_valid(),
            Err(error) if error.is_retryable() => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether the caller has `right` on all keys that begin with `start`.
    pub(crate) fn may(&self, right: Right, start: &str) -> bool {
        self.key.administrator || is_granted(&self.key.grants, right, start)
    }

    pub(crate) fn require(&self, right: Right, start: &str) -> S3Result {
        if self.may(right, start) {
            return Ok(());
        }
        Err(s3_error!(AccessDenied, "access key {:?} may not {} {start:?}", self.key.name, right.name()))
    }

    /// Fails if `condition` would let the caller test guesses of an ETag that it may not see.
    pub(crate) fn require_for(&self, condition: &WriteCondition, key: &Key) -> S3Result {
        let names_etags = matches!(condition, WriteCondition::Matches(_) | WriteCondition::Differs(_));
        if names_etags && !self.may(Right::List, key.as_str()) {
            self.require(Right::Read, key.as_str())
        } else {
            Ok(())
        }
    }

    /// Returns whether the caller has a grant on any key in the bucket with `marker`.
    pub(crate) fn sees(&self, marker: &str) -> bool {
        let mut prefixes = self.key.grants.iter().map(|grant| grant.prefix.as_str());
        self.key.administrator || prefixes.any(|prefix| prefix.starts_with(marker) || marker.starts_with(prefix))
    }

    pub(crate) fn require_to_see(&self, marker: &str) -> S3Result {
        if self.sees(marker) {
            return Ok(());
        }
        Err(s3_error!(AccessDenied, "access key {:?} has no rights in {marker:?}", self.key.name))
    }
}
