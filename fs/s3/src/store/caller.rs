//! The access key that signed a request, and its rights.

use std::net::SocketAddr;
use std::sync::Arc;

use cairn_client::{Client, ClientError, Key, VersionAuthority};
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::{MANAGE_VERSIONS, Peer, Right, is_granted, may_manage_versions, may_publish};
use cairn_proto::wire::{AccessKey, BucketSetting, S3Signer};
use s3s::auth::SecretKey;
use s3s::{S3Error, S3Result, s3_error};

use crate::error::{no_elected_master, to_s3};
use crate::model::conditions::WriteCondition;

/// An access key as the elected master had it when a request arrived.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    /// `None` for an unsigned request.
    id: Option<AccessKeyId>,
    key: Arc<AccessKey>,
    is_valid: bool,
    secret_version: u64,
    has_encryption: bool,
    is_write_once: bool,
}

impl Caller {
    /// Looks up the access key that a request from `remote` names. Nothing is cached, so that changes apply at once.
    pub(crate) async fn find(
        client: &Client,
        declared_ids: &[String],
        id: &str,
        remote: SocketAddr,
    ) -> S3Result<(Self, SecretKey)> {
        let unknown = || {
            s3_error!(InvalidAccessKeyId, "the access key does not exist, has no S3 secret, or is not declared here")
        };
        // The sender is not authenticated yet, so only the log gets the cause, which names the masters.
        let unavailable = |error: ClientError| {
            tracing::debug!(%error, %remote, "cannot look up an access key");
            match error {
                ClientError::NotAuthenticated { .. } => {
                    s3_error!(ServiceUnavailable, "the masters refuse the gateway's own access key; see its /readyz")
                }
                _ => no_elected_master(),
            }
        };
        let found = client.s3_secret_of_signer(id).await.map_err(unavailable)?.for_declarations(declared_ids);
        let key = Arc::new(found.key.ok_or_else(unknown)?);
        let id = Some(AccessKeyId::from_wire(&key.id).map_err(S3Error::internal_error)?);
        let (secret_version, has_encryption) = (found.secret_version, found.is_encrypted_at_rest);
        let (is_valid, is_write_once) = (found.is_valid, found.is_write_once);
        Ok((Self { id, key, is_valid, secret_version, has_encryption, is_write_once }, found.secret.into()))
    }

    /// Returns the sender of an unsigned request, who has no rights.
    pub(crate) fn anonymous() -> Self {
        let key = Arc::new(AccessKey { name: "anonymous".to_owned(), ..AccessKey::default() });
        Self { id: None, key, is_valid: true, secret_version: 0, has_encryption: false, is_write_once: false }
    }

    pub(crate) fn peer(&self) -> Peer {
        self.id.map_or(Peer::Stranger, Peer::Key)
    }

    pub(crate) fn name(&self) -> &str {
        &self.key.name
    }

    pub(super) fn signer(&self) -> Option<S3Signer> {
        self.id.map(|id| S3Signer { key_id: id.to_wire(), secret_version: self.secret_version })
    }

    /// Returns true if the request is signed, and the cluster was encrypted at rest when it arrived.
    pub(crate) fn has_encryption(&self) -> bool {
        self.has_encryption
    }

    pub(crate) fn require_encryption(&self) -> S3Result {
        if self.has_encryption {
            return Ok(());
        }
        Err(s3_error!(
            NotImplemented,
            "server-side encryption needs encrypted disks and the setting encryption = required; see cairn status"
        ))
    }

    /// Returns whether `overwrite = worm` was set when the request arrived.
    pub(super) const fn was_write_once(&self) -> bool {
        self.is_write_once
    }

    /// Fails if the access key is disabled or has expired.
    pub(crate) fn require_valid(&self) -> S3Result {
        if self.is_valid {
            return Ok(());
        }
        let state = if self.key.is_suspended {
            "suspended since a recovery of the masters; an administrator can enable it"
        } else {
            "disabled or has expired"
        };
        Err(s3_error!(AccessDenied, "access key {:?} is {state}", self.key.name))
    }

    /// Fails if the access key has become invalid since the request arrived. Passes if the masters do not respond,
    /// because a mount also keeps reading then.
    pub(crate) async fn revalidate(&self, client: &Client) -> S3Result {
        let Some(id) = self.id else { return Ok(()) };
        match client.s3_secret(id).await {
            Ok(found) if found.secret_version != self.secret_version => {
                Err(s3_error!(AccessDenied, "the S3 secret of access key {:?} was replaced or removed", self.key.name))
            }
            Ok(found) => Self { is_valid: found.is_valid, ..self.clone() }.require_valid(),
            Err(error) if error.is_retryable() => Ok(()),
            Err(error) => Err(to_s3(error)),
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
        Err(self.refusal(&format!("may not {} {start:?}", right.name())))
    }

    pub(crate) fn require_to_publish(&self, start: &str) -> S3Result {
        if self.key.administrator || may_publish(&self.key.grants, start) {
            return Ok(());
        }
        Err(self.refusal(&format!("may not publish {start:?}")))
    }

    pub(crate) fn may_manage_versions(&self, key: &Key) -> bool {
        self.key.administrator || may_manage_versions(&self.key.grants, key.as_str())
    }

    pub(crate) fn require_to_manage_versions(&self, key: &Key) -> S3Result {
        if self.may_manage_versions(key) {
            return Ok(());
        }
        Err(self.refusal(&format!("needs the right {MANAGE_VERSIONS} on {:?}", key.as_str())))
    }

    /// Makes the masters check the caller's right to manage versions, instead of the gateway's.
    pub(crate) fn authority(&self, bypasses_governance: bool) -> VersionAuthority {
        VersionAuthority { bypasses_governance, on_behalf_of: self.signer() }
    }

    /// Fails unless the caller may store `setting` in the bucket with `marker`.
    pub(crate) fn require_to_set(&self, setting: &BucketSetting, marker: &str) -> S3Result {
        let missing = setting.missing_right(&self.key.grants, marker).filter(|_| !self.key.administrator);
        missing.map_or(Ok(()), |(right, start)| Err(self.refusal(&format!("may not {right} {start:?}"))))
    }

    fn refusal(&self, what: &str) -> S3Error {
        if self.id.is_some() {
            s3_error!(AccessDenied, "access key {:?} {what}", self.key.name)
        } else {
            s3_error!(AccessDenied, "an anonymous caller {what}; sign the request")
        }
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
        Err(self.refusal(&format!("has no rights in {marker:?}")))
    }
}
