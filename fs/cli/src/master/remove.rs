use clap::Args;
use serde::Serialize;

use crate::cluster::ClusterArguments;
use crate::output::{ExitStatus, Failure, console};

/// Arguments of `cairn master remove`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn master remove 3")]
pub(crate) struct RemoveArguments {
    /// Id of the master, as shown by `cairn master list`; the id cannot be reused
    #[arg(value_name = "ID")]
    pub(super) master: u64,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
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
        self.cluster.with_client("master remove", async |client| client.remove_master(id).await).await?;
        console::print_result(self.json, &RemoveOutput { id, removed: true }, || {
            format!("master {id} was permanently removed")
        })
    }
}
