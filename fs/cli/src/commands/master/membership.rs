//! `cairn master add` and `remove`.

use std::time::Duration;

use cairn_client::Client;
use cairn_proto::values;
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::list::MasterLine;
use crate::connection::QueryArguments;

/// Interval between checks of whether the new master has become a voter.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `cairn master add`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn master add 10.0.0.4:7001")]
pub(crate) struct AddArguments {
    /// Address of the new master, as HOST:PORT
    #[arg(value_parser = values::address)]
    pub(super) address: String,

    /// Do not wait for the new master to become a voter
    #[arg(long)]
    no_wait: bool,

    /// Maximum time to wait for the new master to become a voter
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = values::duration)]
    timeout: Duration,

    #[command(flatten)]
    query: QueryArguments,
}

impl AddArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let add = async |client: &Client| self.add(client).await;
        let added = self.query.cluster.with_client("master add", add).await?;
        let words = || format!("master {} ({}) is now a {}", added.id, added.name, added.role);
        self.query.print(&added, words)
    }

    async fn add(&self, client: &Client) -> Result<MasterLine, Failure> {
        let id = client.add_master(&self.address).await?;
        let deadline = Instant::now() + self.timeout;
        loop {
            let masters = client.masters().await?.into_iter().map(MasterLine::from);
            let added = masters.into_iter().find(|line| line.id == id);
            match added {
                Some(line) if self.no_wait || line.role == "voter" => return Ok(line),
                _ if Instant::now() >= deadline => {
                    let why = format!("master {id} is still catching up, and will become a voter automatically");
                    return Err(Failure::NotReady(why));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }
}

/// Arguments of `cairn master remove`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn master remove 3")]
pub(crate) struct RemoveArguments {
    /// Id of the master, as shown by `cairn master list`; the id cannot be reused
    #[arg(value_name = "ID")]
    pub(super) master: u64,

    #[command(flatten)]
    query: QueryArguments,
}

/// JSON output of `cairn master remove`.
#[derive(Debug, Serialize)]
struct RemoveOutput {
    id: u64,
    removed: bool,
}

impl RemoveArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let id = self.master;
        self.query.cluster.with_client("master remove", async |client| client.remove_master(id).await).await?;
        self.query.print(&RemoveOutput { id, removed: true }, || format!("master {id} was permanently removed"))
    }
}
