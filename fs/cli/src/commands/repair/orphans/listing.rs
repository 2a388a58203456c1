use std::collections::BTreeSet;

use cairn_client::{Client, ClientError};
use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::Attributes;
use cairn_proto::wire::Orphan;
use cairn_report::size;
use serde::{Serialize, Serializer};

use crate::output::{console, mtime, number, plain_table};

/// All orphans, oldest first, and the nodes that the listing covers.
#[derive(Debug, Default)]
pub(super) struct OrphanListing {
    pub(super) orphans: Vec<OrphanLine>,
    /// Nodes that responded for every page of the listing.
    pub(super) listed_nodes: BTreeSet<NodeId>,
    /// Names of the registered nodes that did not respond for at least one page.
    pub(super) silent_nodes: BTreeSet<String>,
    /// Names of the nodes that the previous listing did not cover.
    pub(super) new_nodes: Vec<String>,
}

/// An orphan in the output of `cairn orphans list --json`.
#[derive(Debug, Serialize)]
pub(super) struct OrphanLine {
    /// The file's key; null if none of its chunks records the key.
    pub(super) key: Option<String>,
    #[serde(serialize_with = "serialize_as_text")]
    pub(super) segment: SegmentId,
    size: u64,
    /// Modification time, in seconds since the Unix epoch.
    mtime_s: i64,
    chunks: u64,
    /// Whether the orphan's key is known and enough chunks were found to read it.
    pub(super) readable: bool,
    pub(super) stored_bytes: u64,
    /// Whether adoption would store a locked version.
    pub(super) locked: bool,
}

fn serialize_as_text<S: Serializer>(segment: &SegmentId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(segment)
}

fn protocol_error(error: impl std::fmt::Display) -> ClientError {
    ClientError::protocol("master", error)
}

impl TryFrom<Orphan> for OrphanLine {
    type Error = ClientError;

    fn try_from(orphan: Orphan) -> Result<Self, ClientError> {
        let key = (!orphan.key.is_empty()).then_some(orphan.key);
        Ok(Self {
            readable: key.is_some() && orphan.chunks >= orphan.needed_chunks,
            key,
            segment: SegmentId::from_wire(&orphan.segment).map_err(protocol_error)?,
            size: orphan.size_bytes,
            mtime_s: orphan.modified_at_s,
            chunks: orphan.chunks,
            stored_bytes: orphan.stored_bytes,
            locked: orphan.is_locked,
        })
    }
}

impl OrphanListing {
    pub(super) async fn read(client: &Client) -> Result<Self, ClientError> {
        let (mut listing, mut after) = (Self::default(), None);
        loop {
            let page = client.orphans_page(after).await?;
            let nodes = page.listed_nodes.iter().map(|id| NodeId::from_wire(id));
            let nodes: BTreeSet<NodeId> = nodes.collect::<Result<_, _>>().map_err(protocol_error)?;
            listing.listed_nodes = if after.is_none() { nodes } else { &listing.listed_nodes & &nodes };
            listing.silent_nodes.extend(page.silent_nodes);
            listing.new_nodes.extend(page.new_nodes);
            for orphan in page.orphans {
                listing.orphans.push(orphan.try_into()?);
            }
            after = SegmentId::from_wire_opt(&page.continue_after).map_err(protocol_error)?;
            if after.is_none() {
                return Ok(listing);
            }
        }
    }

    pub(super) fn table(&self) -> String {
        let mut table = plain_table(&["KEY", "SIZE", "MODIFIED", "CHUNKS", "READABLE"]);
        for orphan in &self.orphans {
            let key = orphan.key.as_deref().map(|key| console::name(key).into_owned());
            let key = key.unwrap_or_else(|| format!("unknown ({})", orphan.segment));
            let readable = if orphan.readable { "yes" } else { "no" };
            let lock = if orphan.locked { " (locked)" } else { "" };
            let attributes = Attributes { mtime_seconds: orphan.mtime_s, ..Attributes::default() };
            let modified = if orphan.key.is_some() { mtime(&attributes) } else { String::new() };
            table.add_row([
                key.into(),
                number(size(orphan.size)),
                modified.into(),
                number(orphan.chunks),
                format!("{readable}{lock}").into(),
            ]);
        }
        table.trim_fmt()
    }

    /// Returns the comma-separated names of the unreachable nodes, or `None` if all nodes responded.
    pub(super) fn unreachable_node_names(&self) -> Option<String> {
        let names: Vec<&str> = self.silent_nodes.iter().map(String::as_str).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    pub(super) fn warn_about_unreachable_nodes(&self, subject: &str) {
        if let Some(names) = self.unreachable_node_names() {
            console::message(format_args!(
                "cairn: {subject}: no response from {names}; files on these nodes are not included. Start them and run \
                 this command again"
            ));
        }
    }
}

#[cfg(test)]
pub(super) fn orphan_line(key: &str, chunks: u64) -> OrphanLine {
    let segment = SegmentId::from_bytes([1; 16]).to_wire();
    Orphan { segment, key: key.to_owned(), chunks, needed_chunks: 4, ..Orphan::default() }.try_into().unwrap()
}

#[cfg(test)]
mod tests {
    use super::orphan_line;

    #[test]
    fn readable_orphan_needs_key_and_enough_chunks() {
        assert!(orphan_line("k", 4).readable && !orphan_line("k", 3).readable && !orphan_line("", 6).readable);
        assert_eq!(orphan_line("", 6).key, None);
    }
}
