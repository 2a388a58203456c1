use cairn_client::{HistoryError, KeyView, Scope};
use cairn_proto::records::literal_start;

use crate::output::{Failure, console};
use crate::point::{exact_point, inexactness};

/// A state in a temporary snapshot, which neither expires nor is thinned out. A client can hold one at a time.
pub(super) struct HeldState {
    pub(super) view: KeyView,
    pub(super) index: u64,
}

impl HeldState {
    /// Holds the keys of `view` that match `pattern`, until the client is closed.
    pub(super) async fn new(view: &KeyView, pattern: &str) -> Result<Self, Failure> {
        let held = view.hold(literal_start(pattern)).await?;
        Ok(held.and_then(|view| Some(Self { index: view.index()?, view })).ok_or(HistoryError::Off)?)
    }

    /// Returns a value for `--at` that always selects this state.
    pub(super) fn point(&self) -> String {
        exact_point(self.index)
    }

    /// Returns whether the history has the exact state of the matching keys, and prints a warning if not.
    pub(super) async fn check_exact(&self, pattern: &str) -> Result<bool, Failure> {
        let why = inexactness(&self.view, Scope::Pattern(pattern)).await?;
        Ok(why.inspect(|why| console::warning(why)).is_none())
    }

    /// Deletes the snapshot. Fails if it ended early, because the state may then have changed while it was read.
    pub(super) async fn release(&self) -> Result<(), Failure> {
        let why = format!("the session expired meanwhile; repeat the command with --at {}", self.point());
        if self.view.clone().release().await? { Ok(()) } else { Err(Failure::Incomplete(why)) }
    }
}
