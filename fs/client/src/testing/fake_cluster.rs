use std::sync::Arc;
use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::ids::NodeId;
use cairn_proto::records::{Attributes, Key, KeyEntry, Segment};

use super::fake_node::Peers;
use super::pipes::Pipes;
use super::{FakeMaster, FakeNode, NodeFault};
use crate::{BlobReader, Client, ClientError, ClientOptions, FoundBlob, Precondition};

/// One fake master and fake nodes.
pub(crate) struct FakeCluster {
    pub(crate) master: FakeMaster,
    pub(crate) nodes: Vec<FakeNode>,
}

impl FakeCluster {
    /// Starts one node per chunk of the layout; chunk i is placed on node i.
    pub(crate) fn start(layout: Layout) -> Self {
        Self::start_with_spares(layout, 0)
    }

    /// Like [`Self::start`], with spare nodes that are used only as replacements.
    pub(crate) fn start_with_spares(layout: Layout, spares: usize) -> Self {
        let (mut nodes, peers) = (Vec::new(), Peers::default());
        for number in 1..=layout.chunks() + spares {
            nodes.push(FakeNode::start(format!("node-{number}"), &peers));
        }
        let master = FakeMaster::start(layout, nodes.iter().map(|node| node.info.clone()).collect());
        Self { master, nodes }
    }

    pub(crate) fn options(&self) -> ClientOptions {
        let options = options_for(&self.master.address);
        ClientOptions { deadline: Duration::from_secs(10), kept_contents_bytes: 0, cache_bytes: 0, ..options }
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect(self.options()).await.unwrap()
    }

    pub(crate) fn node(&self, id: NodeId) -> &FakeNode {
        self.nodes.iter().find(|node| node.info.id == id.to_wire()).unwrap()
    }
}

/// Returns the default options for the fake master at `address`.
pub(crate) fn options_for(address: &str) -> ClientOptions {
    ClientOptions { connector: Arc::new(Pipes), ..ClientOptions::new(vec![address.to_owned()], "test") }
}

pub(crate) fn key(text: &str) -> Key {
    Key::try_from(text).unwrap()
}

/// Returns test data in which every cell is different.
pub(crate) fn bytes(length: usize) -> Vec<u8> {
    (0..length).map(|at| u8::try_from((at * 31 + at / 4096 * 7) % 251).unwrap()).collect()
}

pub(crate) async fn put(client: &Client, name: &str, content: &[u8]) -> Result<KeyEntry, ClientError> {
    let mut writer = client.writer(key(name), Precondition::None, None);
    for part in content.chunks(10_000) {
        writer.write(part).await?;
    }
    writer.commit(Attributes::default()).await
}

pub(crate) async fn find(client: &Client, name: &str) -> Arc<FoundBlob> {
    Arc::new(client.look_up(&key(name)).await.unwrap().unwrap())
}

pub(crate) async fn read_all(reader: &BlobReader) -> Result<Vec<u8>, ClientError> {
    let (mut content, mut rows) = (Vec::new(), reader.verified_rows());
    while let Some(row) = rows.next().await? {
        content.extend_from_slice(&row);
    }
    Ok(content)
}

/// Returns the indexes of the chunks that have no node.
pub(crate) fn holes(segment: &Segment) -> Vec<usize> {
    (0..segment.chunks.len()).filter(|chunk| segment.chunks[*chunk].is_hole()).collect()
}

/// Writes a key, kills the `lost` nodes halfway, and returns the committed blob.
pub(crate) async fn put_with_losses(
    cluster: &FakeCluster,
    client: &Client,
    content: &[u8],
    lost: &[usize],
) -> Arc<FoundBlob> {
    let mut writer = client.writer(key("key"), Precondition::None, None);
    let (before, after) = content.split_at(content.len() / 2);
    writer.write(before).await.unwrap();
    for node in lost {
        cluster.nodes[*node].fail(NodeFault::Dead);
    }
    writer.write(after).await.unwrap();
    writer.commit(Attributes::default()).await.unwrap();
    find(client, "key").await
}
