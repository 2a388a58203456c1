//! Listing and updating access keys.

use cairn_proto::ids::AccessKeyId;
use cairn_proto::wire;
use cairn_proto::wire::access_client::AccessClient;
use cairn_proto::wire::buckets_client::BucketsClient;

use crate::client::Client;
use crate::error::ClientError;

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

    /// Returns the elected master's clock, which decides key expiry, in milliseconds since the Unix epoch.
    pub async fn access_clock_ms(&self) -> Result<u64, ClientError> {
        Ok(self.access_key_listing().await?.now_ms)
    }

    /// Creates an access key or changes its rights. On return, the change is in effect and on stable storage at a
    /// majority of the masters.
    pub async fn put_access_key(&self, key: wire::AccessKey) -> Result<(), ClientError> {
        let request = wire::PutAccessKeyRequest { key: Some(key) };
        self.connection.send_idempotent("change the access key", AccessClient::PUT_ACCESS_KEY, request).await?;
        Ok(())
    }

    /// Gives an access key an S3 secret of 16 to 128 printable ASCII characters, or removes its secret. Gateways apply
    /// the change to their next request.
    pub async fn set_s3_secret(&self, id: AccessKeyId, secret: Option<&str>) -> Result<(), ClientError> {
        self.set_declared_s3_secret(id, secret, "").await
    }

    /// Like [`Self::set_s3_secret`]. Unless `declared_id` is empty, only gateways that declare it accept the secret.
    #[doc(hidden)]
    pub async fn set_declared_s3_secret(
        &self,
        id: AccessKeyId,
        secret: Option<&str>,
        declared_id: &str,
    ) -> Result<(), ClientError> {
        if secret == Some("") {
            return Err(ClientError::InvalidRequest { why: "an S3 secret must not be empty".to_owned() });
        }
        let (secret, declared_id) = (secret.unwrap_or_default().to_owned(), declared_id.to_owned());
        let request = wire::SetS3SecretRequest { id: id.to_wire(), secret, declared_id };
        self.connection.send_idempotent("change the S3 secret", AccessClient::SET_S3_SECRET, request).await?;
        Ok(())
    }

    /// Creates an access key with the S3 id and secret that it had in another system.
    #[doc(hidden)]
    pub async fn import_s3_key(&self, request: wire::ImportS3KeyRequest) -> Result<(), ClientError> {
        self.connection.send_idempotent("import the access key", BucketsClient::IMPORT_S3_KEY, request).await.map(drop)
    }

    /// Like [`Self::s3_secret`], for the id in a signature, which may be an imported one.
    #[doc(hidden)]
    pub async fn s3_secret_of_signer(&self, id: &str) -> Result<wire::GetS3SecretResponse, ClientError> {
        // The request needs an id, and a new one matches no access key.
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
