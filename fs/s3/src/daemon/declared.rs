//! The buckets, access keys and webhooks that the configuration declares. Gateways may apply them concurrently.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use cairn_client::{Client, ClientError, CommitOptions, CommitTarget, Key, Precondition};
use cairn_proto::ids::AccessKeyId;
use cairn_proto::wire::{AccessKey, ImportS3KeyRequest};
use s3s::path::check_bucket_name;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::sleep;

use super::config::words;
use super::declared_key::DeclaredKey;
use super::declared_webhook::DeclaredWebhook;
use crate::model::names::bucket_marker;
use crate::model::object::new_attributes;
use crate::webhooks::Webhook;

const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval between the attempts to record the declarations while a master of 0.7.0 is elected.
const RECORD_INTERVAL: Duration = Duration::from_secs(5);
/// Number of failures that are not logged. Another gateway may win a race, and the masters of a new cluster need a
/// moment to learn that all of them support S3.
const QUIET_FAILURES: usize = 4;

/// The settings `buckets`, `keys` and `webhooks`.
#[doc(hidden)]
#[derive(Debug, Deserialize, JsonSchema)]
pub struct Declarations {
    /// Buckets that the gateway creates before it listens, unless they exist.
    #[serde(default, deserialize_with = "words")]
    buckets: Vec<String>,
    /// S3 access keys that the gateway creates or updates before it listens, such as
    /// `[{ id = "app", secret_file = "app.secret", all = ["photos/"] }]`. The other rights are `read`, `write`,
    /// `delete`, `list`, `publish` and `manage_versions`; `administrator = true` gives all, also in the console. The
    /// path is relative to the configuration file. Only the gateways that list such an access key accept it.
    #[serde(default)]
    keys: Vec<DeclaredKey>,
    /// Receivers of S3 event notifications, such as `[{ name = "thumbnails", url = "https://example.com/events" }]`.
    /// The rules of a bucket select one as `arn:minio:sqs::NAME:webhook`. `token_file` holds a bearer token, and
    /// `ca_file` the certificates to trust instead of the system's. `url_file` replaces `url` if that has credentials
    /// or a query. Paths are relative to the configuration file. Use the same list on all gateways of a cluster.
    #[serde(default)]
    webhooks: Vec<DeclaredWebhook>,
}

impl Declarations {
    pub fn secret_files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let of_webhooks = self.webhooks.iter_mut().flat_map(DeclaredWebhook::files);
        self.keys.iter_mut().map(|key| &mut key.secret_file).chain(of_webhooks)
    }

    /// Validates the declarations without reading their secrets.
    pub fn check(&self) -> Result<(), String> {
        self.markers()?;
        for (index, key) in self.keys.iter().enumerate() {
            if self.keys[..index].iter().any(|other| other.id == key.id) {
                return Err(format!("access key {:?} is listed twice; list each id once", key.id));
            }
            key.check().map_err(|why| format!("access key {:?}: {why}", key.id))?;
        }
        for (index, webhook) in self.webhooks.iter().enumerate() {
            webhook.check()?;
            if self.webhooks[..index].iter().any(|other| other.name == webhook.name) {
                return Err(format!("webhook {:?} is listed twice; list each name once", webhook.name));
            }
        }
        Ok(())
    }

    fn markers(&self) -> Result<Vec<Key>, String> {
        let marker = |bucket: &String| {
            bucket_marker(bucket).ok().filter(|_| check_bucket_name(bucket)).ok_or_else(|| {
                format!("{bucket:?} is not a bucket name; use 3 to 63 lower-case letters, digits, dots and hyphens")
            })
        };
        self.buckets.iter().map(marker).collect()
    }

    /// Validates the declarations and reads their secrets. Returns `None` if there are none.
    pub fn read(self) -> Result<Option<Declared>, String> {
        self.check()?;
        let webhooks = self.webhooks.iter().map(DeclaredWebhook::read).collect::<Result<_, _>>()?;
        let mut declared = Declared { markers: self.markers()?, keys: Vec::new(), webhooks };
        for key in self.keys {
            let secret = key.read_secret().map_err(|why| format!("access key {:?}: {why}", key.id))?;
            declared.keys.push((key, secret));
        }
        Ok((declared.changes_cluster() || !declared.webhooks.is_empty()).then_some(declared))
    }
}

/// Valid declarations with their secrets. The type has no `Debug`, so that no secret can reach a log.
#[doc(hidden)]
pub struct Declared {
    markers: Vec<Key>,
    keys: Vec<(DeclaredKey, String)>,
    webhooks: Vec<Webhook>,
}

impl Declared {
    /// Returns whether there is a bucket or an access key to store. A webhook alone stores nothing.
    pub(super) fn changes_cluster(&self) -> bool {
        !self.markers.is_empty() || !self.keys.is_empty()
    }

    pub(super) fn take_webhooks(&mut self) -> Vec<Webhook> {
        std::mem::take(&mut self.webhooks)
    }

    pub(super) fn key_ids(&self) -> Vec<String> {
        self.keys.iter().map(|(key, _)| key.id.clone()).collect()
    }

    /// Retries until the cluster has all declared buckets and access keys.
    pub(super) async fn apply(&self, client: &Client) {
        let (mut failures, mut logged) = (0, String::new());
        while let Err(problem) = self.try_apply(client).await {
            failures += 1;
            if failures > QUIET_FAILURES && problem != logged {
                tracing::warn!("{problem}; retrying before serving S3 requests");
                logged = problem;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn try_apply(&self, client: &Client) -> Result<(), String> {
        // Access keys come first: after a recovery, a bucket must wait until the metadata is accepted, and the masters
        // suspend a new access key only before that.
        for (key, secret) in &self.keys {
            let failed = |error| format!("cannot store the declared access key {:?}: {error}", key.id);
            store_key(client, key, secret).await.map_err(failed)?;
            record_declaration(client, &key.id, secret).await.map_err(failed)?;
        }
        for marker in &self.markers {
            let failed = |error| format!("cannot create the declared bucket {marker}: {error}");
            create_bucket(client, marker).await.map_err(failed)?;
        }
        Ok(())
    }

    /// Returns once the masters have recorded that the access keys are declared. Those of 0.7.0 cannot, so this lasts
    /// until an upgrade has replaced the elected master.
    pub(super) async fn record(&self, client: &Client) {
        for (key, secret) in &self.keys {
            let log = |error: &ClientError| tracing::debug!(%error, "cannot record a declared access key; retrying");
            while !record_declaration(client, &key.id, secret).await.inspect_err(log).unwrap_or(false) {
                sleep(RECORD_INTERVAL).await;
            }
        }
    }
}

async fn create_bucket(client: &Client, marker: &Key) -> Result<(), ClientError> {
    if client.entry(marker).await?.is_none() {
        let target = CommitTarget {
            key: marker.clone(),
            precondition: Precondition::Absent,
            attributes: new_attributes(marker, SystemTime::now()),
            options: CommitOptions::default(),
        };
        client.writer(marker.clone(), Precondition::None, None).commit_to(target).await?;
        tracing::info!(%marker, "created a declared bucket");
    }
    Ok(())
}

/// Creates the access key, or updates its rights and secret. Leaves a revoked access key unchanged.
async fn store_key(client: &Client, declared: &DeclaredKey, secret: &str) -> Result<(), ClientError> {
    let (name, grants, administrator) = (&declared.id, declared.grants(), declared.administrator);
    let Some(id) = find_key(client, name).await? else {
        let key = AccessKey {
            id: AccessKeyId::generate().to_wire(),
            name: name.clone(),
            grants,
            administrator,
            ..Default::default()
        };
        let (imported_id, declared_id) = (name.clone(), name.clone());
        let request = ImportS3KeyRequest { key: Some(key), imported_id, secret: secret.to_owned(), declared_id };
        client.import_s3_key(request).await?;
        tracing::info!(name, "created a declared access key");
        return Ok(());
    };
    let stored = client.s3_secret(id).await?;
    let Some(key) = stored.key.filter(|_| stored.is_valid) else {
        tracing::warn!(
            name,
            "a declared access key is disabled, suspended or without its secret; see cairn access-key list"
        );
        return Ok(());
    };
    // The secret changes first, so that the old one never has the new rights.
    if stored.secret != secret {
        client.set_declared_s3_secret(id, Some(secret), name).await?;
        tracing::info!(name, "changed the secret of a declared access key");
    }
    if key.grants != grants || key.administrator != administrator {
        client.put_access_key(AccessKey { grants, administrator, ..key }).await?;
        tracing::info!(name, "changed the rights of a declared access key");
    }
    Ok(())
}

/// Marks the secret of an existing access key as declared, if it is `secret`. Returns false if the elected master cannot.
async fn record_declaration(client: &Client, name: &str, secret: &str) -> Result<bool, ClientError> {
    let stored = client.s3_secret_of_signer(name).await?;
    let Some(key) = stored.key.filter(|_| stored.secret == secret) else { return Ok(true) };
    match stored.declared_id {
        None => Ok(false),
        Some(recorded) if recorded == name => Ok(true),
        Some(_) => {
            let id = AccessKeyId::from_wire(&key.id).map_err(|error| ClientError::protocol("master", error))?;
            client.set_declared_s3_secret(id, Some(secret), name).await.map(|()| true)
        }
    }
}

/// Returns the access key that S3 clients name `s3_id`, even if it has no secret.
async fn find_key(client: &Client, s3_id: &str) -> Result<Option<AccessKeyId>, ClientError> {
    let listing = client.access_key_listing().await?;
    let imported = listing.imported_ids.iter().find(|imported| imported.imported_id == s3_id);
    let id = imported.map_or_else(|| s3_id.parse().ok(), |imported| AccessKeyId::from_wire(&imported.id).ok());
    Ok(id.filter(|id| listing.keys.iter().any(|key| key.id == id.to_wire())))
}
