//! Tests that fsck names the files that the status counts as lost, and of its cost.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::ExtentPage;
use cairn_proto::wire::{self, FsckProblem, FsckProblemKind};

use super::{chunk_node, kinds, segment};
use crate::fakes::KeyClient;
use crate::state::keys;
use crate::store::{Command, Store};

const HISTORY: Duration = Duration::from_hours(24);

/// Commits a file and its `copies`, which share its segment.
async fn put_with_copies(client: &KeyClient, key: &str, copies: &[String], is_paged: bool) -> wire::CommitBlobRequest {
    let mut request = client.written(key).await.unwrap();
    if is_paged {
        let page = ExtentPage::new(vec![request.extents.remove(0).try_into().unwrap()]);
        request.pages = vec![(&page).into()];
    }
    client.world.leader.blobs.commit(request.clone()).await.unwrap();
    for key in copies.iter().cloned() {
        let blob = BlobId::generate().to_wire();
        let copy = wire::CommitBlobRequest { request: client.id(), key, blob, sealed: None, ..request.clone() };
        client.world.leader.blobs.commit(copy).await.unwrap();
    }
    request
}

fn lost_keys(problems: &[FsckProblem], former_version: bool) -> BTreeSet<&str> {
    let lost = problems.iter().filter(|problem| problem.kind() == FsckProblemKind::LostSegment);
    lost.filter(|problem| problem.former_version == former_version).map(|problem| problem.key.as_str()).collect()
}

fn wipe_nodes(client: &KeyClient) {
    for number in 1..=6 {
        client.world.nodes.with(number, |node| node.sealed.clear());
    }
}

#[tokio::test(start_paused = true)]
async fn names_every_copy_and_version_that_damage_and_a_dead_node_make_unreadable() {
    for is_paged in [false, true] {
        let mut client = KeyClient::new(HISTORY).await;
        let request = put_with_copies(&client, "a", &["b", "c", "d"].map(str::to_owned), is_paged).await;
        client.change([KeyClient::rename("b", "renamed")]).await;
        client.put("d").await.unwrap();
        for chunk in [0, 1] {
            let number = chunk_node(&request, chunk as usize);
            client.world.nodes.with(number, |node| node.damaged.insert(segment(&request), chunk));
        }
        client.world.poll_nodes().await;
        assert_eq!(kinds(&client.fsck().await), [FsckProblemKind::DamagedChunk; 2]);
        client.world.nodes.with(chunk_node(&request, 2), |node| node.up = false);
        client.pass(Duration::from_secs(6)).await;
        for _ in 0..2 {
            let (problems, status) = (client.fsck().await, client.world.leader.status().await.unwrap());
            assert_eq!(lost_keys(&problems, false), ["a", "c", "renamed"].into());
            assert_eq!(lost_keys(&problems, false), status.lost_keys.iter().map(String::as_str).collect());
            assert_eq!(lost_keys(&problems, true), ["d"].into());
            client = client.elect_again().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn report_is_marked_incomplete_if_the_indexes_lack_a_lost_file() {
    let client = KeyClient::new(HISTORY).await;
    client.put("a").await.unwrap();
    let (store, mut command) = (&client.world.store, Command::new());
    for (at, _) in store.view().unwrap().scan(keys::INDEXES, &keys::end_of(keys::INDEXES), 100).unwrap() {
        command.delete(at);
    }
    store.commit(client.world.leader.epoch(), command).await.unwrap();
    wipe_nodes(&client);
    assert!(kinds(&client.fsck().await).contains(&FsckProblemKind::Incomplete));
}

/// Returns the records that fsck reads in a healthy cluster, and after the loss of all chunks. The cluster has `count`
/// files with their own segments, some paged or renamed, and as many copies of one file.
async fn records_read(count: usize) -> [usize; 2] {
    let client = KeyClient::new(HISTORY).await;
    let copies: Vec<String> = (0..count).map(|number| format!("copy {number}")).collect();
    put_with_copies(&client, "original", &copies, false).await;
    for number in 1..count {
        put_with_copies(&client, &number.to_string(), &[], number % 7 == 0).await;
        if number % 10 == 0 {
            client.change([KeyClient::rename(&number.to_string(), &format!("renamed {number}"))]).await;
        }
    }
    client.world.store.take_records_read();
    assert_eq!(client.fsck().await, []);
    let healthy = client.world.store.take_records_read();
    wipe_nodes(&client);
    let (problems, lost) = (client.fsck().await, client.world.store.take_records_read());
    assert!(problems.iter().all(|problem| !problem.key.is_empty()));
    assert_eq!(lost_keys(&problems, false).len(), count + copies.len());
    [healthy, lost]
}

#[tokio::test(start_paused = true)]
#[ignore = "extends names_every_copy_and_version_that_damage_and_a_dead_node_make_unreadable"]
async fn ten_times_the_files_need_at_most_twelve_times_the_reads() {
    // The larger cluster has several pages of each table, and more copies than a page of problems.
    let (few, many) = (records_read(110).await, records_read(1_100).await);
    println!("records read: {few:?}, {many:?}");
    assert!(few.iter().zip(many).all(|(few, many)| many <= few * 12));
}
