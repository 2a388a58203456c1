//! Read-only extended attributes that report a blob's ID, layout, nodes and health.

use crate::filesystem::store::{OpenBlob, Placement};

/// The names of all supported extended attributes.
pub const NAMES: [&str; 4] = [UUID, LAYOUT, NODES, HEALTH];

const UUID: &str = "user.cairn.uuid";
const LAYOUT: &str = "user.cairn.layout";
const NODES: &str = "user.cairn.nodes";
const HEALTH: &str = "user.cairn.health";

/// Returns the names of a blob's attributes. A blob without stored data has no layout.
pub(super) fn names(has_data: bool) -> Vec<&'static str> {
    NAMES.into_iter().filter(|name| has_data || *name != LAYOUT).collect()
}

/// Returns the value of the attribute `name`, or `None` if the blob has no such attribute.
pub(super) fn value(name: &str, blob: &impl OpenBlob) -> Option<String> {
    match name {
        UUID => Some(blob.entry().blob.to_string()),
        LAYOUT => blob.layout().map(|layout| format!("{}+{}", layout.data(), layout.code())),
        NODES => Some(blob.placement().nodes.join(",")),
        HEALTH => Some(health(&blob.placement())),
        _ => None,
    }
}

fn health(placement: &Placement) -> String {
    match placement {
        Placement { chunks: 0, .. } => "kept by the masters".to_owned(),
        Placement { unreadable: 0, chunks: 1, .. } => "the only chunk can be read".to_owned(),
        Placement { chunks: 1, .. } => "the only chunk cannot be read".to_owned(),
        Placement { unreadable: 0, chunks, .. } => format!("all of {chunks} chunks can be read"),
        Placement { unreadable, chunks, .. } => format!("{unreadable} of {chunks} chunks cannot be read"),
    }
}

#[cfg(test)]
mod tests {
    use super::{Placement, health};

    #[test]
    fn health_reports_unreadable_chunks() {
        let placement = |chunks, unreadable| Placement { nodes: Vec::new(), chunks, unreadable };
        assert_eq!(health(&placement(6, 0)), "all of 6 chunks can be read");
        assert_eq!(health(&placement(6, 2)), "2 of 6 chunks cannot be read");
        assert_eq!(health(&placement(1, 0)), "the only chunk can be read");
        assert_eq!(health(&placement(1, 1)), "the only chunk cannot be read");
        assert_eq!(health(&placement(0, 0)), "kept by the masters");
    }
}
