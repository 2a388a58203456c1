//! `cairn invite list` and `cairn invite revoke`.

use cairn_client::Client;
use cairn_master::format_time;
use cairn_proto::security::InvitationToken;
use cairn_proto::wire::{Invitation, InvitationState};
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use serde::Serialize;

use crate::connection::{ClusterArguments, QueryArguments};
use crate::output::{console, plain_table};

/// The name of every invitation for a host.
const HOST: &str = "host";

/// Arguments of `cairn invite list`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn invite list")]
pub(super) struct ListArguments {
    #[command(flatten)]
    query: QueryArguments,
}

/// Arguments of `cairn invite revoke`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn invite revoke 9c1f03a7d2e45b68\n  cairn invite revoke eve")]
pub(super) struct RevokeArguments {
    /// Id of an invitation; or a person's name, or `host`, for all their open invitations
    #[arg(value_name = "ID_OR_NAME")]
    name: String,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// An invitation in the output of `cairn invite list --json`.
#[derive(Debug, Serialize)]
struct InvitationLine {
    id: String,
    /// The name of the access key, or `host`.
    name: String,
    state: &'static str,
    expires_at_ms: u64,
    used_from: Option<String>,
}

impl From<&Invitation> for InvitationLine {
    fn from(invitation: &Invitation) -> Self {
        Self {
            id: InvitationToken::short_id(&invitation.id),
            name: invitation.key.as_ref().map_or(HOST, |key| &key.name).to_owned(),
            state: match invitation.state() {
                InvitationState::Open => "open",
                InvitationState::Used => "used",
                InvitationState::Expired => "expired",
                InvitationState::Revoked => "revoked",
                InvitationState::Unspecified => "unknown",
            },
            expires_at_ms: invitation.expires_at_ms,
            used_from: Some(invitation.used_from.clone()).filter(|address| !address.is_empty()),
        }
    }
}

impl ListArguments {
    pub(super) async fn run(self) -> Result<ExitStatus, Failure> {
        let listed = self.query.cluster.with_client("invite list", async |client| client.invitations().await).await?;
        let mut lines = listed.iter().map(InvitationLine::from);
        if self.query.json {
            return lines.try_for_each(|line| console::json(&line)).map(|()| ExitStatus::Done);
        }
        let mut table = plain_table(&["ID", "FOR", "STATE", "EXPIRES", "USED FROM"]);
        for InvitationLine { id, name, state, expires_at_ms, used_from } in lines {
            let name = console::name(&name).into_owned();
            table.add_row([id, name, state.to_owned(), format_time(expires_at_ms), used_from.unwrap_or_default()]);
        }
        console::line(table.trim_fmt()).map(|()| ExitStatus::Done)
    }
}

impl RevokeArguments {
    pub(super) async fn run(self) -> Result<ExitStatus, Failure> {
        let revoke = async |client: &Client| -> Result<ExitStatus, Failure> {
            let mut named = client.invitations().await?;
            named.retain(|invitation| {
                let line = InvitationLine::from(invitation);
                line.id == self.name || line.name == self.name
            });
            // Without an open one, the masters explain what else ends the access.
            if named.iter().any(|invitation| invitation.state() == InvitationState::Open) {
                named.retain(|invitation| invitation.state() == InvitationState::Open);
            }
            if named.is_empty() {
                let why = format!("no invitation has the id or name {:?}; see cairn invite list", self.name);
                return Err(Failure::new(ExitStatus::NotFound, why));
            }
            for invitation in named {
                client.revoke_invitation(invitation.id.clone()).await?;
                console::line(format_args!("invitation {} is revoked", InvitationToken::short_id(&invitation.id)))?;
            }
            Ok(ExitStatus::Done)
        };
        self.cluster.with_client("invite revoke", revoke).await
    }
}
