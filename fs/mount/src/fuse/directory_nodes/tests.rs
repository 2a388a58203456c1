use std::time::Instant;

use fuser::INodeNo;

use super::{ChosenNode, DirectoryNodes, Effect, MOVE_TIMEOUT, Naming};
use crate::filesystem::Inode;

const LOOKUP: Naming = Naming::Lookup(7);
const JOB: Inode = Inode::of_marker(3);
const BELOW: Inode = Inode::of_marker(4);

/// Returns a table with `running/job/below` and `done`, and the nodes of `running`, `done` and `job`.
fn queue(now: Instant) -> (DirectoryNodes, [INodeNo; 3]) {
    let nodes = DirectoryNodes::default();
    let [running, done] = [1, 2].map(|marker| nodes.count(INodeNo::ROOT, Inode::of_marker(marker), LOOKUP, now).node);
    let job = nodes.count(running, JOB, LOOKUP, now).node;
    nodes.count(job, BELOW, LOOKUP, now);
    (nodes, [running, done, job])
}

#[test]
fn directory_keeps_its_node_if_the_kernel_moves_the_entry() {
    let now = Instant::now();
    let (nodes, [running, done, job]) = queue(now);
    assert_eq!(job.0, JOB.raw());
    assert_eq!(nodes.count(done, JOB, LOOKUP, now), ChosenNode { node: job, effect: Effect::Moves });
    assert_eq!(nodes.count(done, JOB, Naming::Listing, now), ChosenNode { node: job, effect: Effect::None });
    assert_eq!(nodes.count(done, JOB, LOOKUP, now + MOVE_TIMEOUT), ChosenNode { node: job, effect: Effect::None });
    nodes.rename(JOB, done, running);
    assert_eq!(nodes.count(running, JOB, Naming::Final, now), ChosenNode { node: job, effect: Effect::None });
}

#[test]
fn failed_move_gives_the_tree_aliases_until_the_kernel_forgets_them() {
    let now = Instant::now();
    let (nodes, [running, done, job]) = queue(now);
    nodes.count(done, JOB, LOOKUP, now);
    let alias = nodes.count(done, JOB, Naming::Lookup(8), now);
    assert_eq!(alias.effect, Effect::Shares { retrying: Some(7) });
    assert_eq!((nodes.inode(alias.node), nodes.nodes(JOB)), (JOB, vec![job, alias.node]));
    assert_eq!(nodes.count(done, JOB, LOOKUP, now), ChosenNode { node: alias.node, effect: Effect::None });
    assert_eq!(nodes.count(alias.node, BELOW, LOOKUP, now).effect, Effect::Shares { retrying: None });
    assert_eq!(nodes.count(job, BELOW, LOOKUP, now), ChosenNode { node: INodeNo(BELOW.raw()), effect: Effect::None });

    let returned = nodes.count(running, JOB, LOOKUP, now).node;
    assert!(returned != job && returned != alias.node, "the failed move may have succeeded");
    assert_eq!([(job, 2), (returned, 1)].map(|(node, lookups)| nodes.forget(node, lookups)), [JOB; 2]);
    assert_eq!((nodes.is_shared(JOB), nodes.nodes(JOB)), (false, vec![alias.node]));
    nodes.forget(alias.node, 2);
    assert_eq!(nodes.count(done, JOB, LOOKUP, now), ChosenNode { node: job, effect: Effect::None });
}

#[test]
fn move_is_not_tried_if_its_failure_would_reach_the_program() {
    let now = Instant::now();
    let (nodes, [_, done, job]) = queue(now);
    assert_ne!(nodes.count(done, JOB, Naming::Final, now).node, job);
    let (nodes, [running, _, job]) = queue(now);
    assert_ne!(nodes.count(job, nodes.inode(running), LOOKUP, now).node, running);
}

#[test]
fn listing_leaves_the_attempt_to_a_lookup() {
    let now = Instant::now();
    let (nodes, [running, done, job]) = queue(now);
    assert_eq!(nodes.count(done, JOB, Naming::Listing, now), ChosenNode { node: job, effect: Effect::None });
    assert_eq!(nodes.count(running, JOB, LOOKUP, now), ChosenNode { node: job, effect: Effect::Moves });
}
