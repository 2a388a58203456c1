//! Versions from a backup.

use cairn_proto::wire::RetentionMode::Compliance;
use cairn_proto::{Refusal, RefusalCause, wire};

use super::{
    DAY_MS, NULL, assert_cause, assert_consistent, commit, delete, ids, locked, look_up, put, retention, versions,
};
use crate::fakes::{KeyClient, refusal};
use crate::state::failure::Failure;

fn numbered(number: u64, is_latest: bool) -> wire::VersionImport {
    wire::VersionImport { number, is_latest, created_at_ms: 77, ..Default::default() }
}

async fn import(client: &KeyClient, version: wire::VersionImport, until_ms: Option<u64>) -> Result<u64, Failure> {
    let lock =
        until_ms.map(|until| wire::ObjectLock { retention: Some(retention(Compliance, until)), legal_hold: None });
    commit(client, wire::CommitBlobRequest { imports: Some(version), lock, ..client.written("b/a").await? }).await
}

#[tokio::test(start_paused = true)]
async fn imports_keep_their_ids_dates_and_locks() {
    const HIGH: u64 = 1 << 50;
    let client = locked("compliance 1d").await;
    let imports = Some(numbered(HIGH, true));
    let marker =
        wire::ImportDeleteMarkerRequest { request: client.id(), key: "b/a".into(), precondition: None, imports };
    client.world.leader.blobs.import_delete_marker(&marker).await.unwrap();
    import(&client, numbered(30, false), Some(client.now_ms() + DAY_MS)).await.unwrap();
    import(&client, numbered(10, false), Some(1)).await.unwrap();
    import(&client, wire::VersionImport { is_null: true, ..numbered(20, false) }, None).await.unwrap();
    assert_eq!(ids(&client, "b/a").await, [HIGH, 30, NULL, 10]);
    assert!(
        versions(&client, "b/a").await.iter().all(|it| it.created_at_ms == 77 && it.is_locked == (it.number == 30))
    );
    assert!(client.world.look_up("b/a").await.is_err());
    assert_consistent(&client).await;

    delete(&client, "b/a", HIGH).await.unwrap();
    delete(&client, "b/a", 10).await.unwrap();
    assert!(put(&client, "b/a").await > HIGH);
    assert_consistent(&client).await;
}

#[tokio::test(start_paused = true)]
async fn import_replaces_only_an_unlocked_version_whose_blob_it_names() {
    let client = locked("enabled").await;
    import(&client, numbered(20, true), None).await.unwrap();
    import(&client, numbered(10, false), None).await.unwrap();
    for (number, is_latest) in [(20, true), (10, false), (15, true), (30, false)] {
        assert!(matches!(refusal(import(&client, numbered(number, is_latest), None).await), Refusal::KeyExists { .. }));
    }
    assert!(matches!(refusal(import(&client, numbered(1 << 62, true), None).await), Refusal::InvalidRequest { .. }));
    for (number, is_locked) in [(10, false), (10, true), (20, false), (20, true)] {
        let replaces = look_up(&client, "b/a", number).await.unwrap().entry.unwrap().blob;
        let version = wire::VersionImport { replaces, ..numbered(number, number == 20) };
        let result = import(&client, version, Some(client.now_ms() + DAY_MS)).await;
        if is_locked {
            assert_cause(result, RefusalCause::VersionLocked);
        } else {
            assert_eq!(result.unwrap(), number);
        }
    }
    assert_eq!(ids(&client, "b/a").await, [20, 10]);
    assert_consistent(&client).await;
}
