//! The access key with which S3 clients use a dev cluster, and the file `s3.env` that holds it.

use std::io::{self, Write};
use std::path::Path;

use cairn_client::{Client, ClientOptions};
use cairn_disk::if_exists;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::{Credentials, Protection};
use cairn_proto::wire::{AccessKey, Grant};
use cairn_report::Failure;
use tempfile::NamedTempFile;

use super::directory::ClusterDirectory;
use super::failure::DevFailure;
use crate::commands::security::S3Credentials;
use crate::connection::dev_section::DevSettings;

/// The region of a gateway whose configuration names none.
const DEFAULT_REGION: &str = "us-east-1";
/// The name of the access key in `cairn access-key list`.
const KEY_NAME: &str = "dev-s3";

/// Returns new credentials for `s3.env`, or `None` if that file names an access key that has an S3 secret.
pub(super) async fn issue_if_missing(
    directory: &ClusterDirectory,
    settings: &DevSettings,
) -> Result<Option<S3Credentials>, Failure> {
    let path = directory.s3_environment();
    let saved = if_exists(std::fs::read(&path)).map_err(Failure::file("read", path))?;
    let saved = saved.and_then(|bytes| saved_key(&String::from_utf8_lossy(&bytes)));
    let mut options = ClientOptions::new(settings.master_addresses(), "dev");
    if settings.secure {
        let credentials = Credentials::read(&directory.credentials().administrator())?;
        options.protection = Some(Protection::new(&credentials, false)?);
    }
    let client = Client::open(options).await?;
    let issued = issue_unless_saved(&client, saved).await;
    client.close().await;
    issued
}

async fn issue_unless_saved(client: &Client, saved: Option<AccessKeyId>) -> Result<Option<S3Credentials>, Failure> {
    let listing = client.access_key_listing().await?;
    if let Some(id) = saved.filter(|id| listing.ids_with_s3_secret.contains(&id.to_wire())) {
        // Earlier releases created the same access key without the administration, which the console needs.
        let earlier = AccessKey { administrator: false, ..dev_key(id) };
        if listing.keys.contains(&earlier) {
            client.put_access_key(dev_key(id)).await?;
        }
        return Ok(None);
    }
    // Access keys cannot be deleted, so reuse the one from an earlier start.
    let earlier = listing.keys.iter().find(|key| key.name == KEY_NAME && !key.disabled);
    let id = earlier.and_then(|key| AccessKeyId::from_wire(&key.id).ok()).unwrap_or_else(AccessKeyId::generate);
    client.put_access_key(dev_key(id)).await?;
    S3Credentials::issue(client, id).await.map(Some)
}

fn dev_key(id: AccessKeyId) -> AccessKey {
    let grants = vec![Grant {
        prefix: String::new(),
        read: true,
        write: true,
        delete: true,
        list: true,
        publish: true,
        manage_versions: true,
        is_partial_name: false,
    }];
    AccessKey { id: id.to_wire(), name: KEY_NAME.to_owned(), grants, administrator: true, ..AccessKey::default() }
}

/// Replaces `s3.env` atomically with a file that only its owner can read.
pub(super) fn save(
    directory: &ClusterDirectory,
    settings: &DevSettings,
    credentials: &S3Credentials,
) -> Result<(), DevFailure> {
    let write = |path: &Path| {
        let mut file = NamedTempFile::new_in(directory.root())?;
        file.write_all(environment(settings, credentials).as_bytes())?;
        // A file that lost its end in a power failure could name the access key without its secret.
        file.as_file().sync_all()?;
        file.persist(path).map(drop).map_err(io::Error::from)
    };
    let path = directory.s3_environment();
    write(&path).map_err(DevFailure::file("write", path))
}

fn environment(settings: &DevSettings, credentials: &S3Credentials) -> String {
    let (endpoint, [id, secret]) = (settings.s3_endpoint(), credentials.variables());
    format!("export AWS_ENDPOINT_URL={endpoint}\nexport {id}\nexport {secret}\nexport AWS_REGION={DEFAULT_REGION}\n")
}

fn saved_key(environment: &str) -> Option<AccessKeyId> {
    environment.lines().find_map(|line| line.strip_prefix("export AWS_ACCESS_KEY_ID=")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::AccessKeyId;

    use super::{S3Credentials, environment, saved_key};
    use crate::commands::dev::settings::RequestedSettings;

    #[test]
    fn environment_file_names_its_access_key() {
        let id = AccessKeyId::generate();
        let credentials = S3Credentials { id: id.to_string(), secret: "secret".to_owned() };
        let text = environment(&RequestedSettings::default().create(7000).unwrap(), &credentials);
        assert!(text.starts_with("export AWS_ENDPOINT_URL=http://127.0.0.1:7000\n"), "{text}");
        assert!(text.ends_with("\nexport AWS_SECRET_ACCESS_KEY=secret\nexport AWS_REGION=us-east-1\n"), "{text}");
        assert_eq!(saved_key(&text), Some(id));
        assert_eq!(saved_key("export AWS_ACCESS_KEY_ID=other\n"), None);
    }
}
