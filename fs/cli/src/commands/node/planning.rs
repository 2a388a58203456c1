//! Shows the progress of a long plan for a drain or removal.

use std::time::Duration;

use cairn_client::Client;
use cairn_proto::ids::NodeId;
use cairn_proto::wire::PlanProgress;
use cairn_report::{duration, plural};

use crate::output::{Progress, console};

/// Interval between updates of the progress.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// Awaits `request`, and shows the progress of the plan for `node` on a terminal.
pub(super) async fn with_progress<T>(client: &Client, node: NodeId, request: impl Future<Output = T>) -> T {
    let show = async {
        let mut progress = Progress::text();
        loop {
            tokio::time::sleep(UPDATE_INTERVAL).await;
            // The request itself reports masters that do not respond.
            let mut nodes = client.nodes().await.unwrap_or_default().into_iter();
            let status = nodes.find(|status| status.node.as_ref().is_some_and(|info| info.id == node.to_wire()));
            if let Some(plan) = status.and_then(|status| status.plan) {
                progress.set_subject(describe(&plan));
            }
        }
    };
    tokio::select! {
        response = Box::pin(request) => response,
        never = Box::pin(show), if console::can_draw_progress() => never,
    }
}

pub(super) fn describe(plan: &PlanProgress) -> String {
    let examined = match plan.total_chunks {
        Some(total) => format!("{} of {}", plan.examined_chunks, plural(total, "chunk")),
        None => plural(plan.examined_chunks, "chunk"),
    };
    format!("planning: {examined} examined{}", time_left(plan.eta_s))
}

/// Returns the clause for a remaining time, if that is known.
pub(super) fn time_left(eta_s: Option<u64>) -> String {
    eta_s.map_or_default(|seconds| format!(", {} left", duration(seconds)))
}
