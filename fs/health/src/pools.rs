//! The pools in the status, the data that has yet to move between them, and the warnings about both.

use std::collections::BTreeMap;

use cairn_proto::records::Pool;
use cairn_proto::wire::{GetStatusResponse, Misplaced, NodeInfo, PoolStatus};
use cairn_report::{escape, plural, size, sort_by_name};
use serde::Serialize;

use crate::verdict::{MayFail, NEARLY_FULL_PERCENT};

/// Maximum number of nodes that a printed command names. The next warning names the rest.
const MAX_NAMED_NODES: usize = 64;

/// A pool in the output of `cairn status --json`.
#[derive(Debug, Serialize)]
pub struct PoolLine {
    pub name: String,
    /// The layout of new files; null if the pool is too small for any redundancy.
    pub layout: Option<String>,
    pub nodes: u32,
    pub writable_nodes: u32,
    pub total_bytes: u64,
    pub free_bytes: u64,
    pub may_fail: MayFail,
    /// Reason why the pool cannot store a file in its layout; null if it can.
    pub unwritable: Option<String>,
    /// The data that waits to enter the pool.
    pub misplaced: MisplacedLine,
}

/// Data that has yet to move to its pool, in JSON output.
#[derive(Debug, Serialize)]
pub struct MisplacedLine {
    pub files: u64,
    pub bytes: u64,
    /// The parts of `files` that a lock keeps in place, and whose last move has failed.
    pub locked_files: u64,
    pub failed_files: u64,
    /// True while `files` may still grow, because the masters have not examined all files.
    pub searching: bool,
    pub waits_for_pool: bool,
    /// The latest failure; null if there is none, or for a non-administrator.
    pub problem: Option<String>,
    pub moved_files: u64,
    pub moved_bytes: u64,
}

impl From<Option<Misplaced>> for MisplacedLine {
    fn from(misplaced: Option<Misplaced>) -> Self {
        let it = misplaced.unwrap_or_default();
        Self {
            files: it.files,
            bytes: it.bytes,
            locked_files: it.locked_files,
            failed_files: it.failed_files,
            searching: it.is_searching,
            waits_for_pool: it.waits_for_pool,
            problem: Some(it.problem).filter(|problem| !problem.is_empty()),
            moved_files: it.moved_files,
            moved_bytes: it.moved_bytes,
        }
    }
}

impl MisplacedLine {
    pub fn is_settled(&self) -> bool {
        self.files == 0 && !self.searching
    }

    /// Returns the amount, and what delays its move.
    pub fn text(&self) -> String {
        let parts = [
            (self.files > 0).then(|| format!("{} ({})", plural(self.files, "file"), size(self.bytes))),
            self.searching.then(|| "still searching".to_owned()),
            self.waits_for_pool.then(|| "waiting for space or disks".to_owned()),
            (self.locked_files > 0).then(|| format!("{} locked", self.locked_files)),
            (self.failed_files > 0).then(|| format!("{} failed", self.failed_files)),
        ];
        parts.into_iter().flatten().reduce(|all, part| format!("{all}, {part}")).unwrap_or_else(|| "none".to_owned())
    }
}

impl PoolLine {
    /// `overall` is the sentence of the whole cluster.
    pub(crate) fn new(pool: PoolStatus, overall: &MayFail) -> Self {
        Self {
            may_fail: overall.of_pool(&pool),
            name: pool.name,
            layout: pool.layout.map(|layout| format!("{}+{}", layout.data, layout.code)),
            nodes: pool.nodes,
            writable_nodes: pool.writable_nodes,
            total_bytes: pool.total_bytes,
            free_bytes: pool.free_bytes,
            unwritable: Some(pool.spill_cause).filter(|cause| !cause.is_empty()),
            misplaced: pool.misplaced.into(),
        }
    }

    /// Returns a warning about the space of a named pool. That of the default pool is part of the health.
    fn shortage(&self) -> Option<String> {
        let Self { name, unwritable, total_bytes, free_bytes, .. } = self;
        let effect =
            "the default pool takes the files that do not fit, and writes under --only get fewer chunks or fail";
        match unwritable {
            Some(cause) if self.layout.is_none() => {
                Some(format!("the pool {name} {cause}, so it stores no files; add disks"))
            }
            Some(cause) => Some(format!(
                "the pool {name} {cause}; {effect}. Add or start disks, or delete and purge files; see cairn node list"
            )),
            None => (*free_bytes < total_bytes / 100 * NEARLY_FULL_PERCENT).then(|| {
                let (free, total) = (size(*free_bytes), size(*total_bytes));
                let next_step = "Add disks, or delete and purge files";
                format!("the pool {name} is nearly full: {free} of {total} free; {effect}. {next_step}")
            }),
        }
    }
}

/// Returns the name of a pool as users see it.
pub fn pool_name(on_wire: &str) -> String {
    if on_wire.is_empty() { Pool::DEFAULT.to_string() } else { on_wire.to_owned() }
}

/// Returns the warnings. They contain no key or prefix, because they are served over unauthenticated HTTP.
pub(crate) fn pool_warnings(status: &GetStatusResponse, pools: &[PoolLine]) -> Vec<String> {
    let misplaced = pools.iter().filter(|pool| pool.misplaced.files > 0).map(|PoolLine { name, misplaced, .. }| {
        format!("misplaced data has yet to move to the pool {name}: {}; see cairn placement list", misplaced.text())
    });
    let shortages = pools.iter().skip(1).filter_map(PoolLine::shortage);
    let changes = names_by_pool(status, |node| node.next_pool.as_deref()).map(|(pool, names)| {
        format!("nodes that enter the pool {pool} once they are drained: {names}; see cairn node list")
    });
    let contradictions = names_by_pool(status, contradicted_pool).map(|(pool, names)| {
        format!(
            "the configuration of {names} names the pool {pool}, which applies only to a new disk; correct it, or run \
             cairn node set-pool {pool} {names} --yes"
        )
    });
    shortages.chain(misplaced).chain(changes).chain(contradictions).collect()
}

/// Returns the pool in a responding node's configuration, unless the node is in it or on its way there.
fn contradicted_pool(node: &NodeInfo) -> Option<&str> {
    let actual = pool_name(node.next_pool.as_ref().unwrap_or(&node.pool));
    node.configured_pool.as_deref().filter(|configured| node.is_responding() && pool_name(configured) != actual)
}

/// Groups the names of the nodes by the pool that `pool_of` returns.
fn names_by_pool(
    status: &GetStatusResponse,
    pool_of: fn(&NodeInfo) -> Option<&str>,
) -> impl Iterator<Item = (String, String)> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for node in sort_by_name(status.nodes.iter(), |node| &node.name) {
        if let Some(pool) = pool_of(node) {
            groups.entry(pool_name(pool)).or_default().push(escape(&node.name, &[]));
        }
    }
    groups.into_iter().map(|(pool, names)| (pool, names[..names.len().min(MAX_NAMED_NODES)].join(" ")))
}

#[cfg(test)]
mod tests {
    use super::{GetStatusResponse, Misplaced, PoolStatus};

    #[test]
    fn warnings_name_each_shortage_but_no_key() {
        let pool = |name: &str, free_bytes| PoolStatus {
            name: name.to_owned(),
            total_bytes: 1000,
            free_bytes,
            ..PoolStatus::default()
        };
        let misplaced =
            Misplaced { files: 2, failed_files: 1, problem: "secret/key".to_owned(), ..Misplaced::default() };
        let small = PoolStatus { spill_cause: "has one disk".to_owned(), ..pool("small", 0) };
        let pools = vec![
            pool("default", 0),
            pool("full", 99),
            PoolStatus { misplaced: Some(misplaced), ..pool("lab", 100) },
            small,
        ];
        let mut status = crate::ClusterStatus::from(GetStatusResponse { pools, ..GetStatusResponse::default() });
        let starts = [
            "the pool full is nearly full",
            "the pool small has one disk",
            "misplaced data has yet to move to the pool lab: 2 files",
        ];
        assert_eq!(status.pool_warnings.len(), starts.len(), "{:?}", status.pool_warnings);
        assert!(status.pool_warnings.iter().zip(starts).all(|(warning, start)| warning.starts_with(start)));
        assert_eq!(serde_json::to_string(&status).unwrap().matches("secret").count(), 1);
        status.hide_key_names();
        assert!(!serde_json::to_string(&status).unwrap().contains("secret"));
    }
}
