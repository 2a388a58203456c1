//! `cairn debug`: diagnostics for bug reports.

mod bundle;

use clap::{Args, Subcommand};

use crate::output::{ExitStatus, Failure};
use bundle::BundleArguments;

/// Arguments of `cairn debug`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn debug bundle")]
pub(crate) struct DebugArguments {
    #[command(subcommand)]
    command: DebugCommand,
}

#[derive(Debug, Subcommand)]
enum DebugCommand {
    /// Write the cluster status and this host's logs and configuration to a tar archive
    Bundle(BundleArguments),
}

impl DebugArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        match self.command {
            DebugCommand::Bundle(bundle) => bundle.run().await,
        }
    }
}
