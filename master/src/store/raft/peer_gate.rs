//! Keeps Raft requests away from this master until the fence has compared it with their sender.
//!
//! Raft assumes that no master forgets anything. A leader that was elected by older copies would overwrite committed
//! entries, and its log ids may even equal those of the entries that it lacks.

use std::collections::{BTreeSet, HashMap, HashSet};

use cairn_proto::Refusal;
use cairn_proto::ids::MasterId;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::store::Rival;

/// Maximum number of addresses of masters outside the group that are compared because they have called.
const MAX_CALLERS: usize = 16;

/// The reason for refusing a sender that was not compared. The sender then introduces itself, which gives its address.
pub(super) const NOT_COMPARED: &str = "this master is comparing its history with the sender's";

/// The results of the fence, by which Raft requests are admitted.
#[derive(Debug, Default)]
pub(crate) struct PeerGate {
    state: Mutex<GateState>,
    wanted: Notify,
    /// The rivals that responded in the latest complete round, those with the longest log first.
    pub(crate) rivals: watch::Sender<Vec<Rival>>,
}

#[derive(Debug, Default)]
struct GateState {
    /// False for a new master, which has no data to protect.
    is_armed: bool,
    /// Whether the first round after the start is still running.
    holds_votes: bool,
    /// The time of each sender's latest comparison or admitted request.
    cleared: HashMap<MasterId, Instant>,
    /// The senders that were refused for lack of a comparison.
    waiting: HashSet<MasterId>,
    /// The senders whose history differs from this master's.
    diverged: HashSet<MasterId>,
    /// The highest log index that a member has reported as applied.
    committed_index: u64,
    callers: BTreeSet<String>,
}

impl PeerGate {
    /// Closes the gate of a master that starts with the data of a cluster.
    pub(crate) fn arm(&self) {
        let mut state = self.state.lock();
        (state.is_armed, state.holds_votes) = (true, true);
    }

    /// Fails unless `sender` was compared since it was last out of contact. Then requests a round.
    pub(crate) fn admit(&self, sender: MasterId) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        if state.diverged.contains(&sender) {
            return Err(not_ready("the masters have different histories, because some ran on older copies"));
        }
        if state.is_armed && !state.cleared.contains_key(&sender) {
            state.waiting.insert(sender);
            self.request_round();
            return Err(not_ready(NOT_COMPARED));
        }
        state.cleared.insert(sender, Instant::now());
        Ok(())
    }

    /// Like [`Self::admit`], for a candidate whose log ends at `last_index`. One that lacks a committed entry can win
    /// only with the votes of masters that have lost it.
    pub(crate) fn admit_candidate(&self, sender: MasterId, last_index: u64) -> Result<(), Refusal> {
        self.admit(sender)?;
        let state = self.state.lock();
        if state.holds_votes {
            return Err(not_ready("this master is comparing its history with the others'"));
        }
        if last_index < state.committed_index {
            return Err(not_ready("the candidate lacks log entries that another master has applied"));
        }
        Ok(())
    }

    /// Admits a master with the same history, which has applied the log up to `applied_index`.
    pub(crate) fn clear(&self, master: MasterId, applied_index: u64) {
        let mut state = self.state.lock();
        state.diverged.remove(&master);
        state.waiting.remove(&master);
        state.cleared.insert(master, Instant::now());
        state.committed_index = state.committed_index.max(applied_index);
    }

    /// Refuses a master with another history, until it is cleared. Returns true if it was not refused before.
    pub(crate) fn refuse(&self, master: MasterId) -> bool {
        let mut state = self.state.lock();
        state.waiting.remove(&master);
        state.diverged.insert(master)
    }

    /// Ends a round. Admits the members that were `waiting` at its start even if they did not respond, because a link may
    /// work in one direction only. Senders without contact since `previous_start` need another comparison.
    pub(crate) fn finish_round(&self, waiting: &HashSet<MasterId>, previous_start: Instant, has_cluster: bool) {
        let mut state = self.state.lock();
        state.cleared.retain(|_, at| *at >= previous_start);
        state.cleared.extend(waiting.iter().map(|sender| (*sender, Instant::now())));
        state.waiting.retain(|sender| !waiting.contains(sender));
        (state.is_armed, state.holds_votes) = (has_cluster, false);
    }

    pub(crate) fn waiting(&self) -> HashSet<MasterId> {
        self.state.lock().waiting.clone()
    }

    pub(crate) fn committed_index(&self) -> u64 {
        self.state.lock().committed_index
    }

    /// Adds the address of a master of this cluster that is not in the group, and requests a round if it is new. An
    /// older copy may know no other address.
    pub(crate) fn add_caller(&self, address: String) {
        let mut state = self.state.lock();
        if state.callers.len() < MAX_CALLERS && state.callers.insert(address) {
            self.request_round();
        }
    }

    pub(crate) fn forget_caller(&self, address: &str) {
        self.state.lock().callers.remove(address);
    }

    pub(crate) fn callers(&self) -> BTreeSet<String> {
        self.state.lock().callers.clone()
    }

    pub(super) fn request_round(&self) {
        self.wanted.notify_one();
    }

    /// Waits until a round was requested since this function last returned.
    pub(crate) async fn round_wanted(&self) {
        self.wanted.notified().await;
    }
}

fn not_ready(why: &str) -> Refusal {
    Refusal::NotReady { why: why.to_owned() }
}

#[tokio::test(start_paused = true)]
async fn sender_is_compared_again_after_it_was_out_of_contact() {
    let (gate, sender) = (PeerGate::default(), MasterId::generate());
    gate.arm();
    gate.admit(sender).unwrap_err();
    gate.clear(sender, 10);
    gate.admit(sender).unwrap();
    gate.admit_candidate(sender, 10).unwrap_err();
    gate.finish_round(&HashSet::new(), Instant::now(), true);
    gate.admit_candidate(sender, 10).unwrap();
    gate.admit_candidate(sender, 9).unwrap_err();

    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    gate.finish_round(&HashSet::new(), Instant::now(), true);
    gate.admit(sender).unwrap_err();
    gate.finish_round(&gate.waiting(), Instant::now(), true);
    gate.admit(sender).expect("a sender that cannot be called is admitted");
    assert!(gate.refuse(sender));
    gate.admit(sender).unwrap_err();
}
