//! Listing and updating access keys.

use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::Peer;
use cairn_proto::wire;
use cairn_proto::wire::access_client::AccessClient;
use cairn_proto::wire::buckets_client::BucketsClient;

use crate::capabilities::Feature;
use crate::client::Client;
use crate::error::{ClientError, MASTER_TOO_OLD};

impl Client {
    /// Lists the cluster's access keys, oldest first.
    pub async fn access_keys(&self) -> Result<Vec<wire::AccessKey>, ClientError> {
        Ok(self.access_key_listing().await?.keys)
    }

    /// Returns the access keys together with the elected master's time, which decides whether they have expired.
    pub async fn access_key_listing(&self) -> Result<wire::ListAccessKeysResponse, ClientError> {
        let request = wire::ListAccessKeysRequest {};
        self.connection.overview("list access keys", AccessClient::LIST_ACCESS_KEYS, request).await
    }

    /// Returns the elected master's clock, which decides key expiry, in milliseconds since the Unix epoch. Fails with
    /// [`ClientError::Unavailable`] if that master's version does not support expiry.
    pub async fn access_clock_ms(&self) -> Result<u64, ClientError> {
        match self.access_key_listing().await?.now_ms {
            0 => {
                let why = "the elected master runs an older version that would not enforce it; upgrade all masters \
                     first";
                Err(ClientError::Unavailable {
                    what: "set an expiry or disable administrator.cairn",
                    why: why.to_owned(),
                })
            }
            now_ms => Ok(now_ms),
        }
    }

    /// Creates an access key or changes its rights. On return, the change is in effect and on stable storage at a
    /// majority of the masters. Fails if the elected master's version would ignore one of the key's restrictions.
    pub async fn put_access_key(&self, key: wire::AccessKey) -> Result<(), ClientError> {
        let is_initial_administrator = key.id == Peer::ADMINISTRATOR_KEY.to_wire();
        if (key.disabled && is_initial_administrator) || (!key.disabled && key.expiry_ms().is_some()) {
            self.access_clock_ms().await?;
        }
        self.require_known_rights(&key).await?;
        let request = wire::PutAccessKeyRequest { key: Some(key) };
        self.connection.send_idempotent("change the access key", AccessClient::PUT_ACCESS_KEY, request).await?;
        Ok(())
    }

    /// Fails if the elected master would store `key` without one of its rights.
    async fn require_known_rights(&self, key: &wire::AccessKey) -> Result<(), ClientError> {
        if key.grants.iter().any(|grant| grant.publish) && self.list_public().await?.is_none() {
            return Err(ClientError::Refused { what: "grant the publish right", why: MASTER_TOO_OLD.to_owned() });
        }
        if key.grants.iter().any(|grant| grant.manage_versions) {
            self.connection.require(Feature::Versions, "grant the right to manage versions").await?;
        }
        Ok(())
    }

    /// Gives an access key an S3 secret of 16 to 128 printable ASCII characters, or removes its secret. Gateways apply
    /// the change to their next request. Fails with [`ClientError::Refused`] unless all masters support S3.
    pub async fn set_s3_secret(&self, id: AccessKeyId, secret: Option<&str>) -> Result<(), ClientError> {
        if secret == Some("") {
            return Err(ClientError::InvalidRequest { why: "an S3 secret must not be empty".to_owned() });
        }
        let request = wire::SetS3SecretRequest { id: id.to_wire(), secret: secret.unwrap_or_default().to_owned() };
        self.connection.send_idempotent("change the S3 secret", AccessClient::SET_S3_SECRET, request).await?;
        Ok(())
    }

    /// Creates an access key with the S3 id and secret that it had in another system.
    #[doc(hidden)]
    pub async fn import_s3_key(&self, request: wire::ImportS3KeyRequest) -> Result<(), ClientError> {
        if let Some(key) = &request.key {
            self.require_known_rights(key).await?;
        }
        self.connection.send_idempotent("import the access key", BucketsClient::IMPORT_S3_KEY, request).await.map(drop)
    }

    /// Like [`Self::s3_secret`], for the id in a signature, which may be an imported one.
    #[doc(hidden)]
    pub async fn s3_secret_of_signer(&self, id: &str) -> Result<wire::GetS3SecretResponse, ClientError> {
        // Older masters require an id, and a new one matches no access key.
        let own = id.parse().unwrap_or_else(|_| AccessKeyId::generate());
        let request = wire::GetS3SecretRequest { id: own.to_wire(), imported_id: id.to_owned() };
        self.connection.send_idempotent("look up the access key", AccessClient::GET_S3_SECRET, request).await
    }

    /// Returns an access key with its S3 secret.
    #[doc(hidden)]
    pub async fn s3_secret(&self, id: AccessKeyId) -> Result<wire::GetS3SecretResponse, ClientError> {
        let request = wire::GetS3SecretRequest { id: id.to_wire(), imported_id: String::new() };
        self.connection.send_idempotent("look up the access key", AccessClient::GET_S3_SECRET, request).await
    }
}
