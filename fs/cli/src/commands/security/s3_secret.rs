//! `cairn access-key s3-secret`, and the S3 secrets that other commands create.

use std::io;
use std::time::Duration;

use cairn_client::{Client, ClientError};
use cairn_proto::ids::AccessKeyId;
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use rand::TryRng;
use rand::rngs::SysRng;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::keys::find;
use crate::connection::QueryArguments;
use crate::output::console;

/// Length of a secret, as at AWS. It holds 238 random bits.
const SECRET_CHARACTERS: usize = 40;
/// Time to retry while the masters refuse S3 secrets. After a cluster's first start, they need a moment to learn that
/// all of them support these.
const SUPPORT_TIMEOUT: Duration = Duration::from_secs(10);
const SUPPORT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Arguments of `cairn access-key s3-secret`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn access-key s3-secret web\n  cairn access-key s3-secret web --remove")]
pub(crate) struct S3SecretArguments {
    /// Name or id of the access key
    pub(super) name: String,

    /// Remove the S3 secret, so that gateways refuse the access key; its certificate stays valid
    #[arg(long)]
    remove: bool,

    #[command(flatten)]
    query: QueryArguments,
}

/// The credentials of an S3 client. The type has no `Debug`, so that the secret cannot reach a log.
#[derive(Serialize)]
pub(crate) struct S3Credentials {
    #[serde(rename = "s3_access_key_id")]
    pub(crate) id: String,
    #[serde(rename = "s3_secret_access_key")]
    pub(crate) secret: String,
}

impl S3Credentials {
    /// Gives the access key `id` a new secret, which replaces any earlier one.
    pub(crate) async fn issue(client: &Client, id: AccessKeyId) -> Result<Self, Failure> {
        let secret = generate_secret()?;
        once_supported(|| client.set_s3_secret(id, Some(&secret))).await?;
        Ok(Self { id: id.to_string(), secret })
    }

    /// Returns the assignments of the environment variables that S3 clients read.
    pub(crate) fn variables(&self) -> [String; 2] {
        [format!("AWS_ACCESS_KEY_ID={}", self.id), format!("AWS_SECRET_ACCESS_KEY={}", self.secret)]
    }
}

/// Repeats `change` while the masters refuse it, for up to [`SUPPORT_TIMEOUT`].
pub(super) async fn once_supported<F: Future<Output = Result<(), ClientError>>>(
    change: impl Fn() -> F,
) -> Result<(), ClientError> {
    let deadline = Instant::now() + SUPPORT_TIMEOUT;
    loop {
        match change().await {
            Err(ClientError::Refused { .. }) if Instant::now() < deadline => sleep(SUPPORT_POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// Returns letters and digits from the system's random generator. They need no quoting in shells or URLs.
fn generate_secret() -> Result<String, Failure> {
    let mut secret = String::new();
    while secret.len() < SECRET_CHARACTERS {
        let mut bytes = [0; 256];
        let failed = |error| Failure::System { action: "generate an S3 secret", source: io::Error::other(error) };
        SysRng.try_fill_bytes(&mut bytes).map_err(failed)?;
        // Discarding all other bytes keeps the characters equally likely.
        let characters = bytes.into_iter().filter(u8::is_ascii_alphanumeric).map(char::from);
        secret.extend(characters.take(SECRET_CHARACTERS - secret.len()));
    }
    Ok(secret)
}

impl S3SecretArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        self.query.cluster.with_client("access-key s3-secret", async |client| self.change(client).await).await
    }

    async fn change(&self, client: &Client) -> Result<ExitStatus, Failure> {
        let key = find(client, &self.name).await?;
        let id = AccessKeyId::from_wire(&key.id).map_err(|error| ClientError::protocol("master", error))?;
        if self.remove {
            client.set_s3_secret(id, None).await?;
            let removed = serde_json::json!({ "s3_access_key_id": id.to_string(), "s3_secret_access_key": null });
            let text = || format!("{} ({id}) has no S3 secret", console::name(&key.name));
            return self.query.print(&removed, text);
        }
        let credentials = S3Credentials::issue(client, id).await?;
        if key.disabled {
            console::warning(format_args!(
                "the access key is disabled; its S3 secret works after cairn access-key enable {id}"
            ));
        }
        self.query.print(&credentials, || credentials.variables().join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::generate_secret;

    #[test]
    fn secrets_are_distinct_and_use_all_letters_and_digits() {
        let secrets: BTreeSet<String> = (0..100).map(|_| generate_secret().unwrap()).collect();
        assert_eq!(secrets.len(), 100);
        assert!(secrets.iter().all(|secret| secret.len() == 40));
        let characters: BTreeSet<char> = secrets.iter().flat_map(|secret| secret.chars()).collect();
        assert!(characters.len() == 62 && characters.iter().all(char::is_ascii_alphanumeric), "{characters:?}");
    }
}
