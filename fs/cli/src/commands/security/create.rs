use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_client::prefix_spelling::ends_inside_name;
use cairn_client::{Client, ClientError, ClientOptions};
use cairn_daemon::CredentialsDirectory;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::{Authority, Credentials, Peer, Protection, Rejection, write_secret};
use cairn_proto::wire::{AccessKey, Grant};
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::Serialize;

use super::expiry::Expiry;
use super::keys::find;
use super::s3_secret::S3Credentials;
use crate::connection::{ClusterArguments, QueryArguments};
use crate::names::{Name, Role, resolve_all};
use crate::output::console;

const DEFAULT_DIRECTORIES: [&str; 2] = ["./cairn-security", cairn_server::SECURITY_DIR];

/// Returns the `named` file of the authority, or else the first default one that exists.
pub(super) fn authority_file(named: Option<&Path>) -> Result<PathBuf, Failure> {
    let defaults = DEFAULT_DIRECTORIES.map(|directory| CredentialsDirectory::at(directory).authority());
    let found = named.or_else(|| defaults.iter().map(PathBuf::as_path).find(|file| file.exists()));
    found.map(Path::to_owned).ok_or_else(|| {
        let [first, second] = defaults.each_ref().map(|file| file.display());
        Failure::usage(format!(
            "the authority that signs credentials is neither in {first} nor in {second}; run this command as root on \
             the cluster's first host, or name the file with --authority"
        ))
    })
}

/// Options for signing and saving a new access key.
#[derive(Debug, Args)]
struct SecretArguments {
    /// The cluster's authority [default: ./cairn-security/authority.pem, or /etc/cairn/security/authority.pem]
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,

    /// File for the new access key [default: NAME.pem]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,

    /// Expiry of the access key: a duration (90d), a date in UTC (2031-05-01), or never [default: never; rotation keeps
    /// the old expiry]
    #[arg(long, value_name = "WHEN")]
    expires: Option<Expiry>,

    /// Give the new access key an S3 secret and print it once; its file is then written only with --authority or
    /// --output
    #[arg(long)]
    s3: bool,

    #[command(flatten)]
    query: QueryArguments,
}

/// Arguments of `cairn access-key create`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn access-key create web --read photos/ --list photos/\n  \
    cairn access-key create backups --all backups/ --s3\n  \
    cairn access-key create alice --administrator --expires 90d")]
pub(crate) struct CreateArguments {
    /// Name of the new access key
    pub(super) name: String,

    #[command(flatten)]
    rights: RightsArguments,

    #[command(flatten)]
    secret: SecretArguments,
}

/// Arguments of `cairn access-key rotate`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn access-key rotate web --output web-new.pem\n  \
    cairn access-key rotate backups --s3")]
pub(crate) struct RotateArguments {
    /// Name or id of the access key
    pub(super) name: String,

    #[command(flatten)]
    secret: SecretArguments,
}

/// Permissions of a new access key. Each applies to a directory, or with `TEXT*` to the keys that begin with TEXT.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(super) struct RightsArguments {
    /// Allow reading in this directory; for each right, TEXT* selects the keys that begin with TEXT
    #[arg(long, value_name = "PREFIX")]
    read: Vec<String>,

    /// Allow creating files, changing their attributes, and overwriting key-value entries in this directory
    #[arg(long, value_name = "PREFIX")]
    write: Vec<String>,

    /// Allow deleting keys in this directory, and together with --write overwriting them
    #[arg(long, value_name = "PREFIX")]
    delete: Vec<String>,

    /// Allow listing keys in this directory
    #[arg(long, value_name = "PREFIX")]
    list: Vec<String>,

    /// Allow reading, creating, deleting and listing in this directory; s3:// for all keys
    #[arg(long, value_name = "PREFIX")]
    all: Vec<String>,

    /// Allow making keys in this directory public through S3; --all does not include this
    #[arg(long, value_name = "PREFIX")]
    publish: Vec<String>,

    /// Allow destroying versions and managing object lock in this directory; --all does not include this
    #[arg(long, value_name = "PREFIX")]
    manage_versions: Vec<String>,

    /// Allow full access to all keys, and administrative commands
    #[arg(long)]
    administrator: bool,
}

impl RightsArguments {
    /// Replaces each argument with its prefix, and returns the names for [`Self::key`].
    pub(super) async fn resolve(&mut self, cluster: &mut ClusterArguments) -> Result<Vec<Name>, Failure> {
        let Self { read, write, delete, list, all, publish, manage_versions, .. } = self;
        let prefixes: Vec<_> =
            [read, write, delete, list, all, publish, manage_versions].into_iter().flatten().collect();
        let texts: Vec<String> = prefixes.iter().map(|text| (**text).clone()).collect();
        let names = resolve_all(cluster, &texts, Role::Rule).await?;
        for (prefix, name) in prefixes.into_iter().zip(&names) {
            name.prefix().clone_into(prefix);
        }
        Ok(names)
    }

    /// Returns an access key with these rights and without an id. Fails if one of `names` is unfit for a right.
    pub(super) async fn key(&self, client: &Client, name: String, names: &[Name]) -> Result<AccessKey, Failure> {
        for name in names {
            name.check_rule(client).await?;
        }
        Ok(AccessKey { name, grants: self.grants(), administrator: self.administrator, ..AccessKey::default() })
    }

    fn grants(&self) -> Vec<Grant> {
        let mut grants: Vec<Grant> = Vec::new();
        let mut give = |prefixes: &[String], set: fn(&mut Grant)| {
            for prefix in prefixes {
                let known = grants.iter().position(|grant| grant.prefix == prefix.as_str());
                let at = known.unwrap_or_else(|| {
                    grants.push(Grant {
                        prefix: prefix.clone(),
                        is_partial_name: ends_inside_name(prefix),
                        ..Grant::default()
                    });
                    grants.len() - 1
                });
                set(&mut grants[at]);
            }
        };
        give(&self.read, |grant| grant.read = true);
        give(&self.write, |grant| grant.write = true);
        give(&self.delete, |grant| grant.delete = true);
        give(&self.list, |grant| grant.list = true);
        give(&self.publish, |grant| grant.publish = true);
        give(&self.manage_versions, |grant| grant.manage_versions = true);
        give(&self.all, |grant| (grant.read, grant.write, grant.delete, grant.list) = (true, true, true, true));
        grants
    }
}

impl CreateArguments {
    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let names = self.rights.resolve(&mut self.secret.query.cluster).await?;
        self.secret.issue("access-key create", async |client| self.rights.key(client, self.name, &names).await).await
    }
}

impl RotateArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let template = async |client: &Client| {
            let key = find(client, &self.name).await?;
            if key.id == Peer::ADMINISTRATOR_KEY.to_wire() {
                let why = "administrator.cairn cannot be rotated; \
                     run cairn access-key create NAME --administrator, then disable it";
                return Err(Failure::usage(why));
            }
            if !self.secret.s3 && client.access_key_listing().await?.ids_with_s3_secret.contains(&key.id) {
                console::warning("the old access key has an S3 secret; the new one gets one only with --s3");
            }
            Ok(key)
        };
        self.secret.issue("access-key rotate", template).await
    }
}

impl SecretArguments {
    /// Creates an access key with the name and permissions of the key that `template` returns.
    async fn issue(
        &self,
        purpose: &str,
        template: impl AsyncFnOnce(&Client) -> Result<AccessKey, Failure>,
    ) -> Result<ExitStatus, Failure> {
        let options = self.query.cluster.client_options(purpose)?;
        let client = ClusterArguments::connect_with(options.clone(), purpose).await?;
        let outcome = async { self.record(&client, &options, template(&client).await?).await }.await;
        client.close().await;
        outcome
    }

    /// Writes the certificate to disk, registers the access key with the masters, and then gives it its S3 secret.
    async fn record(
        &self,
        client: &Client,
        options: &ClientOptions,
        template: AccessKey,
    ) -> Result<ExitStatus, Failure> {
        let id = AccessKeyId::generate();
        let certificate = self.sign_certificate(options, id).await?;
        let expires_at_ms = match self.expires {
            Some(expiry) => Some(expiry.resolve(client).await?),
            None => template.expires_at_ms,
        };
        let mut file = None;
        if let Some(certificate) = certificate {
            let path = self.output.clone().unwrap_or_else(|| format!("{}.pem", template.name).into());
            write_secret(&path, &certificate).map_err(Failure::file("write", &path))?;
            file = Some(path);
        }
        let (name, was_disabled) = (template.name.clone(), template.disabled);
        let recorded =
            client.put_access_key(AccessKey { id: id.to_wire(), disabled: false, expires_at_ms, ..template }).await;
        if let (Some(path), Err(ClientError::InvalidRequest { .. } | ClientError::AccessDenied { .. })) =
            (&file, &recorded)
        {
            // Remove the unusable file, which would make a corrected command fail.
            std::fs::remove_file(path).map_err(Failure::file("remove", path))?;
        }
        recorded?;
        if was_disabled {
            console::warning(format_args!(
                "the old access key is disabled, but the new one is enabled; to revoke it too, run cairn \
                 key disable {id}"
            ));
        }
        let explain = |_: &Failure| {
            console::message(format_args!(
                "cairn: the access key was created, but setting its S3 secret failed; \
                 retry with: cairn access-key s3-secret {id}"
            ));
        };
        let s3 = if self.s3 { Some(S3Credentials::issue(client, id).await.inspect_err(explain)?) } else { None };
        let file = file.map(|path| path.display().to_string());
        CreatedKey { id: id.to_string(), name, file, s3 }.print(self.query.json)
    }

    /// Returns a certificate with its private key, or `None` if the access key is only for S3.
    async fn sign_certificate(&self, options: &ClientOptions, id: AccessKeyId) -> Result<Option<String>, Failure> {
        if self.s3 && self.authority.is_none() && self.output.is_none() {
            return Ok(None);
        }
        let authority = &authority_file(self.authority.as_deref())?;
        let certificate = Authority::read(authority)?.issue(Peer::Key(id))?;
        check_accepted(options, &certificate, authority).await?;
        Ok(Some(certificate))
    }
}

/// The output of `cairn access-key create` and `cairn access-key rotate`.
#[derive(Serialize)]
struct CreatedKey {
    id: String,
    name: String,
    /// The file with the certificate; null if none was written.
    file: Option<String>,
    #[serde(flatten)]
    s3: Option<S3Credentials>,
}

impl CreatedKey {
    fn print(&self, json: bool) -> Result<ExitStatus, Failure> {
        console::print_result(json, self, || match (&self.s3, &self.file) {
            (None, file) => format!("{}  {}", self.id, file.as_deref().unwrap_or_default()),
            // Standard output holds only the assignments, so that a shell can read it.
            (Some(s3), file) => {
                if let Some(file) = file {
                    console::message(format_args!("cairn: wrote the certificate to {file}"));
                }
                s3.variables().join("\n")
            }
        })
    }
}

/// Fails unless a master completes a TLS handshake with `pem`, which `authority` signed. Also succeeds on a cluster
/// without TLS, so that access keys can be created in advance.
async fn check_accepted(options: &ClientOptions, pem: &str, authority: &Path) -> Result<(), Failure> {
    let protection = Protection::new(&Credentials::of_variable("the new access key", pem)?, false)?;
    let connector = Protection::over(Some(&protection), Arc::clone(&options.connector), Peer::Master);
    let mut handshakes: FuturesUnordered<_> = options.masters.iter().map(|master| connector.dial(master)).collect();
    let (mut rejection, mut why) = (None, String::new());
    while let Some(handshake) = handshakes.next().await {
        let Err(error) = handshake else { return Ok(()) };
        rejection = rejection.or(Rejection::find(&error));
        why = error.to_string();
    }
    match rejection {
        Some(Rejection::OutOfDate) => Err(Failure::usage(Rejection::OutOfDate)),
        Some(_) => Err(Failure::usage(format!(
            "{} is not the authority of this cluster, so no access key was created; pass the right file with \
             --authority, or first switch the masters to this authority",
            authority.display()
        ))),
        None if options.protection.is_none() => Ok(()),
        None => {
            let masters = options.masters.join(", ");
            Err(ClientError::Unreachable { what: "test the new access key", masters, why }.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::Grant;

    use super::RightsArguments;

    #[test]
    fn rights_on_same_prefix_merge_into_one_grant() {
        let prefixes = |prefixes: &[&str]| prefixes.iter().map(|prefix| (*prefix).to_owned()).collect::<Vec<_>>();
        let rights = RightsArguments {
            read: prefixes(&["photos/", ""]),
            write: prefixes(&["photos/"]),
            delete: Vec::new(),
            list: Vec::new(),
            all: prefixes(&["mine/"]),
            publish: Vec::new(),
            manage_versions: Vec::new(),
            administrator: false,
        };
        let grant = |prefix: &str, read, write, delete, list| Grant {
            prefix: prefix.into(),
            read,
            write,
            delete,
            list,
            ..Grant::default()
        };
        let expected = [
            grant("photos/", true, true, false, false),
            grant("", true, false, false, false),
            grant("mine/", true, true, true, true),
        ];
        assert_eq!(rights.grants(), expected);
    }
}
