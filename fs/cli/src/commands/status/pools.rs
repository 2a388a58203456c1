//! The pools in the text of `cairn status`.

use cairn_health::{ClusterStatus, PoolLine};
use cairn_report::{escape, size};
use comfy_table::Cell;

use crate::output::{number, plain_table};

/// Returns the table of the pools with an empty line after it, or `None` if there is no named pool.
pub(super) fn pool_table(pools: &[PoolLine]) -> Option<String> {
    let mut table = plain_table(&["POOL", "NODES", "LAYOUT", "FREE", "SIZE", "MISPLACED", "MAY FAIL"]);
    for pool in pools {
        table.add_row([
            Cell::new(&pool.name),
            number(pool.nodes),
            Cell::new(pool.layout.as_deref().unwrap_or("none")),
            number(size(pool.free_bytes)),
            number(size(pool.total_bytes)),
            number(format!("{}{}", pool.misplaced.files, if pool.misplaced.searching { "+" } else { "" })),
            Cell::new(pool.may_fail.text("; ")),
        ]);
    }
    (!pools.is_empty()).then(|| format!("{}\n", table.trim_fmt()))
}

/// Returns the warnings about pools, and the latest failure of a move to each.
pub(super) fn pool_warnings(status: &ClusterStatus) -> impl Iterator<Item = String> {
    let causes = status.pools.iter().filter_map(|PoolLine { name, misplaced, .. }| {
        Some(format!("Latest error of a move to the pool {name}: {}", escape(misplaced.problem.as_ref()?, &[])))
    });
    status.pool_warnings.iter().map(|warning| format!("Warning: {warning}")).chain(causes)
}
