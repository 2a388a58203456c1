use cairn_client::Client;
use cairn_health::older_state_text;
use cairn_proto::wire::OlderState;
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use serde::Serialize;

use crate::commands::repair::{DeletionArguments, OrphanReview};
use crate::output::console;

/// Arguments of `cairn master accept-older-state`, which acts like `cairn orphans delete` but only during a recovery.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn master accept-older-state\n  \
    cairn master accept-older-state --yes")]
pub(crate) struct AcceptOlderStateArguments {
    #[command(flatten)]
    deletion: DeletionArguments,
}

/// JSON output of `cairn master accept-older-state`.
#[derive(Debug, Serialize)]
struct AcceptOutput<R> {
    /// Evidence that the metadata is outdated; null if it is current.
    older_state: Option<OlderState>,
    #[serde(flatten)]
    review: R,
}

impl AcceptOlderStateArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        self.deletion.cluster.with_client("master accept-older-state", async |client| self.decide(client).await).await
    }

    async fn decide(&self, client: &Client) -> Result<ExitStatus, Failure> {
        let DeletionArguments { yes, json, .. } = self.deletion;
        let review = OrphanReview::read(client).await?;
        let older_state = review.status.older_state.clone();
        if !review.awaits_decision() {
            let text = || "The metadata is current; there is nothing to accept.";
            return console::print_result(json, &AcceptOutput { older_state, review: review.report(false) }, text);
        }
        if let Some(older_state) = older_state.as_ref().filter(|_| !yes && !json) {
            console::line(format_args!("{}\n", older_state_text(older_state, &review.status.newer_masters)))?;
        }
        self.deletion.decide(client, &review, |review| console::json(&AcceptOutput { older_state, review })).await
    }
}
