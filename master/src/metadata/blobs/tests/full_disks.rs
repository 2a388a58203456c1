//! Tests of requests while the masters' disks are nearly full.

use cairn_proto::Refusal;

use super::{prepare_commit, rename};
use crate::fakes::refusal;

#[tokio::test(start_paused = true)]
async fn full_disk_refuses_writes_but_allows_reads_and_deletions() {
    let (world, _, written) = prepare_commit(6).await;
    // The first session retries its commit later, so a second session sends the other requests.
    let session = world.session().await;
    world.put(session, 2, "kept").await;
    world.put(session, 3, "deleted").await;
    world.store.set_shortage(Some("master-2 is full"));

    let full = Refusal::NoSpace { what: "master-2 is full".to_owned() };
    let blobs = &world.leader.blobs;
    assert_eq!(refusal(world.open(session, 4, "new", false).await), full);
    assert_eq!(
        refusal(blobs.commit(written.clone()).await),
        full,
        "a transaction that was opened earlier must be refused too"
    );
    assert_eq!(refusal(blobs.rename(rename(session, 5, "kept", "a longer name", false)).await), full);

    blobs.rename(rename(session, 6, "kept", "home", false)).await.unwrap();
    world.look_up("home").await.unwrap();
    world.delete(session, 7, "deleted").await.unwrap();
    assert_eq!(world.leader.status().await.unwrap().shortage, "master-2 is full");

    world.store.set_shortage(None);
    blobs.commit(written).await.unwrap();
    world.put(session, 8, "new").await;
}
