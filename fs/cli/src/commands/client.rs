//! `cairn client`: lists the sessions of mounts, gateways and commands, ends them, and acknowledges lost writes.

use cairn_client::Client;
use cairn_health::LostWritesLine;
use cairn_proto::ids::SessionId;
use cairn_proto::wire::{ClientStatus, KeySample, MountLosses};
use cairn_report::{ExitStatus, Failure, duration, escape, plural, precise_time, quote};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use comfy_table::Cell;
use serde::Serialize;

use crate::connection::QueryArguments;
use crate::invocation::Invocation;
use crate::output::{console, number, plain_table};

/// Arguments of `cairn client`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn client list\n  cairn client evict web-3")]
pub(crate) struct ClientArguments {
    #[command(subcommand)]
    command: ClientCommand,
}

#[derive(Debug, Subcommand)]
enum ClientCommand {
    /// List the clients, with their last contact, open writes and locks
    #[command(after_help = "Example:\n  cairn client list --json")]
    List(QueryArguments),
    /// Release a client's locks, and refuse its uncommitted writes
    ///
    /// Use this for a host that is frozen or lost. If a mount returns, it saves the data that it still has as unfinished
    /// versions, and the rest is lost. It continues in a new session; to lock it out, use `cairn access-key disable`.
    #[command(after_help = "Examples:\n  cairn client evict web-3\n  cairn client evict 1042 --yes")]
    Evict(EvictArguments),
    /// Acknowledge the lost writes that `cairn status` lists, so that they no longer degrade the health
    ///
    /// This restores and deletes nothing. A mount that loses another write is listed again.
    #[command(after_help = "Example:\n  cairn client acknowledge")]
    Acknowledge(QueryArguments),
}

#[derive(Debug, Args)]
struct EvictArguments {
    /// A session from `cairn client list`, or a host name for all clients on that host
    #[arg(value_name = "SESSION|HOST", value_parser = NonEmptyStringValueParser::new())]
    client: String,

    /// Evict the client; without this option only the impact is shown
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    query: QueryArguments,
}

/// The JSON output of `client list`.
#[derive(Debug, Serialize)]
struct ClientList {
    clients: Vec<ClientLine>,
}

/// The JSON output of `client evict`.
#[derive(Debug, Serialize)]
struct EvictionReport {
    clients: Vec<ClientLine>,
    evicted: bool,
}

/// The JSON output of `client acknowledge`.
#[derive(Debug, Serialize)]
struct Acknowledgement {
    acknowledged: Vec<LostWritesLine>,
}

/// A client in JSON output.
#[derive(Debug, Serialize)]
struct ClientLine {
    session: u64,
    host: String,
    purpose: String,
    /// Null if the session's record has none.
    version: Option<String>,
    /// The name in the client's certificate; null without authentication.
    identity: Option<String>,
    opened_at: String,
    /// A lower bound unless `contact_since_election` is set.
    last_contact_seconds: u64,
    contact_since_election: bool,
    expires_in_seconds: u64,
    /// The number of files with uncommitted changes at the last contact; null if it is unknown.
    open_writes: Option<u64>,
    /// The number of locked files.
    locks: u64,
    /// The keys of the first of those files.
    open_write_keys: Vec<String>,
    lock_keys: Vec<String>,
}

impl ClientArguments {
    pub(crate) fn invocation(self) -> Invocation {
        match self.command {
            ClientCommand::List(query) => query.invocation("client list", Client::clients, ClientList::text),
            ClientCommand::Acknowledge(query) => {
                query.invocation("client acknowledge", Client::acknowledge_lost_writes, Acknowledgement::text)
            }
            ClientCommand::Evict(evict) => {
                Invocation::new(format!("client evict {}", console::name_in_message(&evict.client)), evict.run())
            }
        }
    }
}

impl EvictArguments {
    async fn run(self) -> Result<ExitStatus, Failure> {
        let report = self.query.cluster.with_client("client evict", async |client| self.evict(client).await).await?;
        self.query.print(&report, || report.text())?;
        if report.evicted {
            return Ok(ExitStatus::Done);
        }
        let clients = plural(report.clients.len() as u64, "client");
        Err(Failure::Unconfirmed(format!(
            "this would release the locks of {clients}, and may permanently discard all uncommitted writes, including \
             any since the last contact"
        )))
    }

    async fn evict(&self, client: &Client) -> Result<EvictionReport, Failure> {
        let mut clients = ClientList::from(client.clients().await?).clients;
        // Clients choose their host names, so a number never selects a host.
        match self.client.parse::<u64>() {
            Ok(session) => clients.retain(|line| line.session == session),
            Err(_) => clients.retain(|line| line.host == self.client),
        }
        if clients.is_empty() {
            return Err(Failure::NotFound("no client has this session or host (see cairn client list)".to_owned()));
        }
        if self.yes {
            for (index, line) in clients.iter().enumerate() {
                if let Err(error) = client.evict_client(SessionId(line.session)).await {
                    for evicted in &clients[..index] {
                        console::message(evicted.impact(true));
                    }
                    return Err(error.into());
                }
            }
        }
        Ok(EvictionReport { clients, evicted: self.yes })
    }
}

impl From<ClientStatus> for ClientLine {
    fn from(status: ClientStatus) -> Self {
        let KeySample { count: locks, keys: lock_keys } = status.locks.unwrap_or_default();
        Self {
            session: status.session,
            host: status.host,
            purpose: status.purpose,
            version: Some(status.version).filter(|version| !version.is_empty()),
            identity: Some(status.identity).filter(|identity| !identity.is_empty()),
            opened_at: precise_time(status.opened_at_ms),
            last_contact_seconds: status.silent_ms / 1000,
            contact_since_election: !status.is_unreported,
            expires_in_seconds: status.expires_in_ms.div_ceil(1000),
            open_writes: status.open_writes.as_ref().map(|writes| writes.count),
            locks,
            open_write_keys: status.open_writes.unwrap_or_default().keys,
            lock_keys,
        }
    }
}

impl From<Vec<ClientStatus>> for ClientList {
    fn from(clients: Vec<ClientStatus>) -> Self {
        Self { clients: clients.into_iter().map(ClientLine::from).collect() }
    }
}

impl ClientLine {
    fn last_contact(&self) -> String {
        let bound = if self.contact_since_election { "" } else { "over " };
        format!("{bound}{} ago", duration(self.last_contact_seconds))
    }

    fn impact(&self, is_evicted: bool) -> String {
        let (verb, writes, locks) = if is_evicted {
            ("Evicted", "Refused writes", "Released locks")
        } else {
            ("Would evict", "Writes to refuse", "Locks to release")
        };
        let written = self.open_writes.map(|count| file_list(count, &self.open_write_keys));
        format!(
            "{verb} session {} on {} ({}), last contact {}\n  {writes}: {}\n  {locks}: {}",
            self.session,
            quote(&self.host),
            escape(&self.purpose, &[]),
            self.last_contact(),
            written.as_deref().unwrap_or("unknown, because the client has not contacted the elected master"),
            file_list(self.locks, &self.lock_keys),
        )
    }
}

/// Formats a number of files, followed by one line for each known key.
fn file_list(count: u64, keys: &[String]) -> String {
    let mut lines = vec![plural(count, "file")];
    lines.extend(keys.iter().map(|key| quote(key).into_owned()));
    let unnamed = count.saturating_sub(keys.len() as u64);
    lines.extend((unnamed > 0).then(|| format!("({unnamed} not shown)")));
    lines.join("\n    ")
}

impl ClientList {
    fn text(&self) -> String {
        if self.clients.is_empty() {
            return "No clients".to_owned();
        }
        let mut table = plain_table(&["SESSION", "HOST", "VERSION", "LAST CONTACT", "OPEN WRITES", "LOCKS", "PURPOSE"]);
        for line in &self.clients {
            table.add_row([
                number(line.session),
                Cell::new(quote(&line.host)),
                Cell::new(quote(line.version.as_deref().unwrap_or("unknown"))),
                Cell::new(line.last_contact()),
                line.open_writes.map_or_else(|| number("unknown"), number),
                number(line.locks),
                Cell::new(escape(&line.purpose, &[])),
            ]);
        }
        table.trim_fmt()
    }
}

impl EvictionReport {
    fn text(&self) -> String {
        self.clients.iter().map(|line| line.impact(self.evicted)).collect::<Vec<_>>().join("\n")
    }
}

impl From<Vec<MountLosses>> for Acknowledgement {
    fn from(mounts: Vec<MountLosses>) -> Self {
        Self { acknowledged: mounts.into_iter().map(LostWritesLine::from).collect() }
    }
}

impl Acknowledgement {
    fn text(&self) -> String {
        if self.acknowledged.is_empty() {
            return "No lost write awaits an acknowledgement".to_owned();
        }
        self.acknowledged.iter().map(|line| format!("Acknowledged: {}", line.text())).collect::<Vec<_>>().join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientList, ClientStatus, KeySample};

    #[test]
    fn texts_of_a_client_cannot_add_lines() {
        let text = || "a\nb".to_owned();
        let locks = Some(KeySample { count: 3, keys: vec![text()] });
        let status = ClientStatus { host: text(), purpose: text(), version: text(), locks, ..ClientStatus::default() };
        let list = ClientList::from(vec![status]);
        assert_eq!(list.text().lines().count(), 2);
        let impact = list.clients[0].impact(false);
        assert_eq!(impact.lines().count(), 5, "{impact}");
        assert!(impact.contains("refuse: unknown") && impact.ends_with("(2 not shown)"), "{impact}");
    }
}
