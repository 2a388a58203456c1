//! Tests of trimmed chunks.

use cairn_codec::Layout;
use cairn_node::store::{Store, StoreOptions};
use cairn_node::{FatalSignal, Identity};
use cairn_proto::wire::{self, TrimStep};
use tonic::Status;

use super::cluster::{TestNode, has_reason};
use super::rebuild::Cluster;
use super::repair::{ROWS, cluster, position};
use crate::fixtures::{node_options, repack};
use crate::scrub::find;
use crate::tables::sealed;

impl Cluster {
    async fn trim_step(&mut self, node: usize, trim: &wire::Trim, step: TrimStep) -> Result<wire::Chunk, Status> {
        let (order, trim) = (Some(self.nodes[node].order()), Some(trim.clone()));
        let request = wire::RebuildChunkRequest { order, trim, trim_step: step.into(), ..self.request(node) };
        self.send_rebuild(node, request).await
    }

    async fn trim(&mut self, row_bounds: &[u64]) -> wire::Trim {
        let mut trim = wire::Trim { row_bounds: row_bounds.to_vec(), chunks: Vec::new() };
        for node in 0..4 {
            let kept = self.trim_step(node, &trim, TrimStep::Measure).await.unwrap();
            trim.chunks.push(kept);
        }
        for node in [0, 1, 2, 3, 0] {
            assert_eq!(self.trim_step(node, &trim, TrimStep::Apply).await.unwrap(), trim.chunks[node]);
        }
        trim
    }

    /// Asserts that `node` has exactly the kept cells of chunk 1, and reports no damage.
    async fn assert_keeps(&mut self, node: usize, trim: &wire::Trim) {
        for row in 0..self.chunks[1].cells.len() as u64 {
            let read = self.nodes[node].read_cell(&self.chunks[1], position(row)).await;
            if trim.row_bounds.chunks(2).any(|bounds| (bounds[0]..bounds[1]).contains(&row)) {
                assert!(read.unwrap() == *self.chunks[1].cells[&position(row)].bytes(), "row {row}");
            } else {
                assert!(read.is_err_and(|status| has_reason(&status, "CHUNK_NOT_FOUND")), "row {row}");
            }
        }
        assert!(self.nodes[node].stats().await.unwrap().damaged.is_empty());
        assert_eq!(self.scrub(node).await.unrepaired_chunks, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trimmed_chunks_are_scrubbed_repaired_and_rebuilt() {
    let mut cluster = cluster().await;
    let wide = wire::Trim { row_bounds: vec![0, 100], chunks: Vec::new() };
    cluster.damage(1, &[9]).await;
    cluster.trim_step(1, &wide, TrimStep::Measure).await.unwrap_err();
    assert_eq!(cluster.nodes[1].stats().await.unwrap().damaged.len(), 1);
    cluster.repair_chunk(1).await.unwrap();
    // The first trim needs two batches. The last keeps only the short row, in which chunk 1 has no cell.
    for bounds in [&[3, 80, 150, ROWS + 1][..], &[9, 11, ROWS, ROWS + 1], &[ROWS, ROWS + 1]] {
        let trim = cluster.trim(bounds).await;
        // Masters with older metadata send no trim.
        cluster.repair_chunk(1).await.unwrap();
        cluster.assert_keeps(1, &trim).await;
        let request = wire::RebuildChunkRequest { trim: Some(trim.clone()), ..cluster.request(1) };
        cluster.send_rebuild(4, request).await.unwrap();
        cluster.assert_keeps(4, &trim).await;
        cluster.delete_segment().await;
        assert!(has_reason(&cluster.trim_step(1, &wide, TrimStep::Measure).await.unwrap_err(), "CHUNK_STALE"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trim_in_a_shared_table_keeps_the_other_chunks_and_releases_the_table() {
    let mut cluster = Cluster::start_with(Layout::new(2, 2, 64 << 10, 1 << 20).unwrap(), 16).await;
    let dir = cluster.dirs[1].path().to_owned();
    cluster.nodes.remove(1).stop().await.unwrap();
    let identity = Identity::read(&dir, "node-1").unwrap();
    let mut options =
        StoreOptions { owner: format!("{} {}", identity.node, identity.incarnation), ..node_options(&dir) };
    options.shares.tables = 4;
    let (store, mut others) = (Store::open(&options, FatalSignal::new()).unwrap(), Vec::new());
    for sequence in 100..104 {
        others.push(sealed(&store, sequence, 20).await);
    }
    assert!(repack(&store).unwrap());
    drop(store);
    let (table, _) = find(&dir, &cluster.chunks[1].cells[&position(7)].payload());
    assert!(table.metadata().unwrap().len() > 2 << 20, "the table should hold several chunks");

    cluster.nodes.insert(1, TestNode::start_with(&dir, &cluster.master).await);
    let trim = cluster.trim(&[1, 3, 6, 8]).await;
    cluster.nodes.remove(1).stop().await.unwrap();
    let store = Store::open(&options, FatalSignal::new()).unwrap();
    for chunk in &others {
        chunk.assert_reads(&chunk.sealed(&store).unwrap());
        store.delete(&[chunk.target.segment], u64::MAX).await.unwrap();
    }
    assert_eq!(store.bulk_tables(), 0);
    drop(store);
    cluster.nodes.insert(1, TestNode::start_with(&dir, &cluster.master).await);
    cluster.assert_keeps(1, &trim).await;
}
