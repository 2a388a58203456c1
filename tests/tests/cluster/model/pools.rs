//! The second pool of some seeds. Its rules and faults change nothing in the model.

use cairn_tests::pool_audit::PoolAudit;
use cairn_tests::wait;

use super::step::{POOL_NODES as NODES, PoolChange};
use super::subject::{DEADLINE, Outcome, Subject};

const POOL: &str = "fast";
/// Less than the reserve of any node.
const FULL_NODE_FREE_BYTES: u64 = 16 << 20;

pub(super) fn change(subject: &Subject, change: PoolChange) -> Outcome {
    let run = |arguments: &[&str]| subject.run_with_codes(arguments, &[0]);
    match change {
        PoolChange::Create => {
            run(&[&["node", "set-pool", POOL, "--yes"], &NODES[..]].concat())?;
            wait::until_true("the nodes are in their pool", DEADLINE, || {
                let nodes: Vec<serde_json::Value> = subject.run(&["node", "list", "--json"]).json();
                nodes.iter().filter(|node| node["pool"] == POOL).count() == NODES.len()
            });
        }
        PoolChange::Set { prefix, options } => run(&[&["placement", "set", prefix, "--pool"], options].concat())?,
        PoolChange::Confine(prefix) => {
            run(&["placement", "set", prefix, "--pool", POOL, "--only"])?;
            eventually(subject, PoolAudit::check_borders)?;
        }
        // The restore of the masters may have removed the rule.
        PoolChange::Remove(prefix) => subject.run_with_codes(&["placement", "remove", prefix, "--yes"], &[0, 3])?,
        PoolChange::Fill(is_full) => {
            for node in NODES {
                subject.readings.set_free_bytes(subject.cluster.process(node), is_full.then_some(FULL_NODE_FREE_BYTES));
            }
            wait::until_true("the status shows the pool's space", DEADLINE, || {
                let status: serde_json::Value = subject.run(&["status", "--json"]).json();
                is_full == (status["pools"][1]["free_bytes"] == 0)
            });
        }
        PoolChange::Drain(true) => run(&["node", "drain", NODES[0], "--yes"])?,
        PoolChange::Drain(false) => run(&["node", "undrain", NODES[0]])?,
        PoolChange::Kill => {
            subject.cluster.dev_kill(NODES[1]).expect_success();
            subject.cluster.restart_daemons(&[NODES[1]]);
        }
    }
    Ok(())
}

fn eventually(subject: &Subject, check: fn(&PoolAudit) -> Result<(), String>) -> Result<(), String> {
    let audit = || check(&PoolAudit::read(subject.cluster.masters())?);
    wait::within(DEADLINE, || audit().ok()).map_or_else(audit, Ok)
}

/// Checks that no segment spans pools, and that confined data is in its pool.
pub(super) fn check_borders(subject: &Subject) {
    PoolAudit::read(subject.cluster.masters()).unwrap().check_borders().unwrap();
}

/// Waits until every file is in the pool of its rule.
pub(super) fn check_at_rest(subject: &Subject) {
    eventually(subject, PoolAudit::check_settled).unwrap();
}
