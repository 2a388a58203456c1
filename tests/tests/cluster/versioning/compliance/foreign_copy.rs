//! Goal: other bytes with the checksums of a locked chunk never take its place.

use std::fs;

use cairn_codec::{CellId, Frame};
use cairn_proto::wire;
use cairn_tests::workload::random_bytes;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, wait};

use super::connection::Connection;

const KEY: &str = "vault/a";
const CELL_BYTES: usize = 64 << 10;
/// The generator polynomial of CRC32C. Adding it to any bytes leaves their checksum unchanged.
const POLYNOMIAL: [u8; 5] = [0xf1, 0x76, 0xec, 0x05, 0x01];

fn look_up(connection: &Connection) -> wire::LookUpResponse {
    let target = Some(wire::look_up_request::Target::Key(KEY.to_owned()));
    connection.call("Metadata/LookUp", &wire::LookUpRequest { target, ..Default::default() }).unwrap()
}

/// Seals `payload` as the first chunk of `segment`, on the node that has none of its chunks.
fn seal_copy(connection: &Connection, segment: &wire::Segment, payload: &[u8]) {
    let request = wire::OpenSessionRequest { version: cairn_proto::VERSION.to_owned(), ..Default::default() };
    let opened: wire::OpenSessionResponse = connection.call("Metadata/OpenSession", &request).unwrap();
    let transaction = Some(wire::TransactionId { session: opened.session, sequence: 1 });
    let open = wire::OpenTransactionRequest { transaction, key: "other".to_owned(), ..Default::default() };
    let opened: wire::OpenTransactionResponse = connection.call("Metadata/OpenTransaction", &open).unwrap();
    let node = opened.targets.iter().find(|node| segment.chunks.iter().all(|chunk| chunk.node != node.id)).unwrap();
    let cell = CellId { segment: segment.id[..].try_into().unwrap(), stripe: 0, row: 0, chunk: 0 };
    let target = wire::ChunkTarget {
        transaction,
        segment: segment.id.clone(),
        incarnation: node.incarnation.clone(),
        boot: node.boot.clone(),
        ..Default::default()
    };
    let seal = wire::SealBlobRequest {
        target: Some(target),
        cells: vec![Frame::from_payload(&cell, payload).into_bytes()],
        expected: Some(segment.chunks[0].clone()),
        ..Default::default()
    };
    connection.send(Some(&node.address), "Chunks/SealBlob", prost::Message::encode_to_vec(&seal)).unwrap();
}

#[test]
fn chunk_of_a_dead_node_is_rebuilt_although_a_client_offers_a_copy() {
    let cluster = DevCluster::start(ClusterOptions::small().nodes(5).layout("2+2").secure());
    let (bytes, source) = (random_bytes(1, 2 * CELL_BYTES), cluster.scratch_dir("source").join("file"));
    fs::write(&source, &bytes).unwrap();
    cluster.run(&["versioning", "vault", "--compliance", "1d", "--yes"]).expect_success();
    cluster.run(&["settings", "set", "--repair-grace", "1h"]).expect_success();
    cluster.run(&["put", source.to_str().unwrap(), KEY]).expect_success();
    let connection = Connection::open(&cluster);
    let wire::LookUpResponse { segments, nodes, .. } = look_up(&connection);
    let holder = nodes.iter().find(|node| node.id == segments[0].chunks[0].node).unwrap();
    cluster.kill(&holder.name);
    cluster.wait_nodes(COMMAND_DEADLINE, "dead", &[&holder.name]);

    let mut payload = bytes[..CELL_BYTES].to_vec();
    payload.iter_mut().zip(POLYNOMIAL).for_each(|(byte, added)| *byte ^= added);
    seal_copy(&connection, &segments[0], &payload);
    cluster.run(&["settings", "set", "--repair-grace", "1s"]).expect_success();
    wait::until_true("the chunk has another node", COMMAND_DEADLINE, || {
        look_up(&connection).segments[0].chunks[0].node != holder.id
    });
    assert!(cluster.run(&["cat", KEY]).expect_success().stdout == bytes, "the version has other contents");
}
