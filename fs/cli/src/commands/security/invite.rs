//! `cairn invite`: creates the token with which a host or a person joins the cluster.

mod listing;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Client, ClientError, ClientOptions};
use cairn_master::format_time;
use cairn_master::plan::host_in;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::{Authority, InvitationToken, Peer, Rejection};
use cairn_proto::values;
use cairn_proto::wire::{AccessKey, CreateInvitationRequest, InvitationBundle, StatusScope};
use cairn_report::{ExitStatus, Failure};
use clap::{Args, Subcommand};
use futures_util::future::select_ok;
use serde::Serialize;

use super::create::{RightsArguments, authority_file};
use super::expiry::Expiry;
use crate::connection::joined::home_prefix;
use crate::connection::{ClusterArguments, QueryArguments};
use crate::invocation::Invocation;
use crate::output::console;
use listing::{ListArguments, RevokeArguments};

/// Arguments of `cairn invite`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(after_help = "Examples:\n  \
    cairn invite host\n  \
    cairn invite eve --all projects/seq/\n  \
    cairn invite guest --read photos/ --list photos/ --valid-for 2d --expires 30d")]
pub(crate) struct InviteArguments {
    #[command(subcommand)]
    command: Option<InviteCommand>,

    /// Name of the person's access key
    #[arg(required = true)]
    name: Option<String>,

    #[command(flatten)]
    rights: RightsArguments,

    /// Expiry of the access key: a duration (90d), a date in UTC (2031-05-01), or never [default: never]
    #[arg(long, value_name = "WHEN")]
    expires: Option<Expiry>,

    #[command(flatten)]
    token: TokenArguments,
}

#[derive(Debug, Subcommand)]
enum InviteCommand {
    /// Print the command that adds one host; its token gives full control of the cluster
    #[command(after_help = "Example:\n  cairn invite host --valid-for 1h")]
    Host(TokenArguments),
    /// List the invitations that are open or have ended recently
    List(ListArguments),
    /// Make an unused token invalid
    Revoke(RevokeArguments),
}

#[derive(Debug, Args)]
struct TokenArguments {
    /// Time within which the token must be used, up to 7 days
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = values::duration)]
    valid_for: Duration,

    /// The cluster's authority [default: ./cairn-security/authority.pem, or /etc/cairn/security/authority.pem]
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,

    #[command(flatten)]
    query: QueryArguments,
}

/// JSON output of `cairn invite`.
#[derive(Serialize)]
struct CreatedInvitation {
    id: String,
    token: String,
    /// The line to run on the invited machine. A host appends its disks.
    command: String,
    expires_at_ms: u64,
}

impl InviteArguments {
    pub(crate) fn invocation(mut self) -> Invocation {
        match self.command.take() {
            None => Invocation::new("invite", self.invite_person()),
            Some(InviteCommand::Host(token)) => {
                Invocation::new("invite host", async move { token.invite(async |_| Ok(None)).await })
            }
            Some(InviteCommand::List(list)) => Invocation::new("invite list", list.run()),
            Some(InviteCommand::Revoke(revoke)) => Invocation::new("invite revoke", revoke.run()),
        }
    }

    async fn invite_person(mut self) -> Result<ExitStatus, Failure> {
        let names = self.rights.resolve(&mut self.token.query.cluster).await?;
        let key = async |client: &Client| {
            let mut key = self.rights.key(client, self.name.unwrap_or_default(), &names).await?;
            if home_prefix(&key).is_none() {
                return Err(Failure::usage(
                    "an invited person gets a mount, which needs --read and --list on one directory; add them, or use \
                     cairn access-key create",
                ));
            }
            if let Some(expiry) = self.expires {
                key.expires_at_ms = Some(expiry.resolve(client).await?);
            }
            Ok(Some(key))
        };
        self.token.invite(key).await
    }
}

impl TokenArguments {
    /// Invites the holder of the access key that `key` returns, or else a host.
    async fn invite(
        &self,
        key: impl AsyncFnOnce(&Client) -> Result<Option<AccessKey>, Failure>,
    ) -> Result<ExitStatus, Failure> {
        if self.valid_for.is_zero() {
            return Err(Failure::usage("the token would never be valid; raise --valid-for"));
        }
        let options = self.query.cluster.client_options("invite")?;
        let client = ClusterArguments::connect_with(options.clone(), "invite").await?;
        let created = async { self.create(&client, &options, key(&client).await?).await }.await;
        client.close().await;
        let created = created?;
        self.query.print(&created, || &created.command)
    }

    async fn create(
        &self,
        client: &Client,
        options: &ClientOptions,
        mut key: Option<AccessKey>,
    ) -> Result<CreatedInvitation, Failure> {
        if options.protection.is_none() {
            return Err(Failure::usage(
                "this cluster has no credentials, so it needs no invitations; to secure it, see \"Adding credentials \
                 to a running cluster\" in the manual",
            ));
        }
        // This fails for masters of 0.7.0 and for missing rights, either of which would make later errors misleading.
        client.invitations().await?;
        let file = authority_file(self.authority.as_deref())?;
        let authority = Authority::read(&file)?;
        let token =
            InvitationToken::generate(key.is_none(), addresses(client, key.is_none()).await?, authority.certificate());
        if !is_pinned(&token, options).await? {
            let why = format!(
                "{} did not sign the masters' credentials; name the right file with --authority",
                file.display()
            );
            return Err(Failure::usage(why));
        }
        let bundle = if let Some(key) = &mut key {
            let id = AccessKeyId::generate();
            key.id = id.to_wire();
            InvitationBundle { client: authority.issue(Peer::Key(id))?, ..InvitationBundle::default() }
        } else {
            let [client, master, node] = [Peer::Administrator, Peer::Master, Peer::Node].map(|it| authority.issue(it));
            InvitationBundle { client: client?, master: master?, node: node? }
        };
        let (start, place) = match &key {
            Some(key) => (format!("cairn mount ~/{} --daemon", directory_name(key)), "on the person's machine"),
            None => ("cairn server install".to_owned(), "as root on the new host, followed by its disks"),
        };
        let lifetime_ms = u64::try_from(self.valid_for.as_millis()).unwrap_or(u64::MAX);
        let request = CreateInvitationRequest { id: token.id(), key, lifetime_ms, sealed_bundle: token.seal(&bundle) };
        let expires_at_ms = client.create_invitation(request).await?.expires_at_ms;
        let (id, word, expiry) = (InvitationToken::short_id(&token.id()), token.reveal(), format_time(expires_at_ms));
        console::message(format_args!("Invitation {id} works once, until {expiry}. Run this {place}:"));
        Ok(CreatedInvitation { id, command: format!("{start} --join {word}"), token: word, expires_at_ms })
    }
}

/// Returns the addresses for a token. Fails if a host could not join at them.
async fn addresses(client: &Client, is_for_host: bool) -> Result<Vec<String>, Failure> {
    let status = client.status_for(StatusScope::Health).await?;
    let addresses = cairn_server::lasting_addresses(&status);
    let is_loopback = |host: &str| host.starts_with("127.") || ["localhost", "[::1]"].contains(&host);
    let is_private = addresses.iter().all(|address| is_loopback(host_in(address)));
    let private = "other machines cannot reach this cluster, which has only loopback addresses";
    if is_for_host && cairn_server::base_port(&status).is_none() {
        return Err(Failure::usage("no host of this cluster runs cairn server; add separate daemons by hand"));
    } else if is_for_host && is_private {
        return Err(Failure::usage(format!("{private}; on its host, run: cairn server install --host ADDRESS")));
    } else if is_private {
        console::warning(private);
    }
    Ok(addresses)
}

/// Returns whether a joiner with `token` would trust the masters.
async fn is_pinned(token: &InvitationToken, options: &ClientOptions) -> Result<bool, ClientError> {
    let connector = token.connector(Arc::clone(&options.connector));
    let Err(error) = select_ok(token.masters.iter().map(|master| connector.dial(master))).await else {
        return Ok(true);
    };
    if Rejection::find(&error) == Some(Rejection::PeerUntrusted) {
        return Ok(false);
    }
    Err(ClientError::Unreachable { what: "test the token", masters: token.masters.join(", "), why: error.to_string() })
}

/// Returns a name for the person's mount point, which needs no quotes in a shell.
fn directory_name(key: &AccessKey) -> &str {
    let last = home_prefix(key).and_then(|prefix| prefix.trim_end_matches('/').rsplit('/').next());
    let is_plain = |name: &&str| {
        name.starts_with(char::is_alphanumeric) && name.chars().all(|it| it.is_alphanumeric() || "-_.".contains(it))
    };
    last.filter(is_plain).unwrap_or("cairn")
}

#[test]
fn printed_mount_point_needs_no_quotes() {
    for (prefix, name) in [("projects/seq/", "seq"), ("", "cairn"), ("a/$(reboot)/", "cairn"), (".ssh/", "cairn")] {
        let grant =
            cairn_proto::wire::Grant { prefix: prefix.to_owned(), list: true, read: true, ..Default::default() };
        assert_eq!(directory_name(&AccessKey { grants: vec![grant], ..AccessKey::default() }), name);
    }
}
