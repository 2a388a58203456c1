//! Retention, legal holds, and the right to manage versions.

use std::time::Duration;

use cairn_proto::RefusalCause::{MayNotManageVersions, NoObjectLock, VersionLocked};
use cairn_proto::wire::RetentionMode::{self, Compliance, Governance, Unspecified};
use cairn_proto::wire::set_object_lock_request::Change;
use cairn_proto::{Refusal, wire};

use super::{
    DAY, DAY_MS, assert_cause, assert_consistent, commit, delete, deletions, empty, ids, locked, put, retention,
    rewrite, send, set_attribute, versioned, versions,
};
use crate::fakes::{KeyClient, refusal};
use crate::state::failure::Failure;

const YEAR_MS: i64 = 365 * DAY_MS.cast_signed();

fn lock_change(client: &KeyClient, change: Change, bypasses_governance: bool) -> wire::SetObjectLockRequest {
    let (key, change) = ("b/a".to_owned(), Some(change));
    wire::SetObjectLockRequest { request: client.id(), key, change, bypasses_governance, ..Default::default() }
}

/// Retains the latest version of `b/a` for `days`, by the master's wall clock.
async fn retain(client: &KeyClient, mode: RetentionMode, days: u64, bypasses: bool) -> Result<(), Failure> {
    let change = Change::Retention(retention(mode, client.now_ms() + days * DAY_MS));
    client.world.leader.blobs.set_object_lock(&lock_change(client, change, bypasses)).await.map(drop)
}

async fn destroy_with_bypass(client: &KeyClient, id: u64) -> Result<u64, Failure> {
    send(client, wire::DeleteObjectsRequest { bypasses_governance: true, ..deletions(client, "b/a", &[id]) }).await
}

#[tokio::test(start_paused = true)]
async fn default_retention_keeps_every_version_until_it_ends() {
    let client = locked("compliance 1d").await;
    let first = put(&client, "b/a").await;
    let recoding = wire::CommitBlobRequest { recodes: true, ..rewrite(&client, "b/a").await };
    assert_cause(commit(&client, recoding).await, VersionLocked);
    commit(&client, wire::CommitBlobRequest { appends: true, ..rewrite(&client, "b/a").await }).await.unwrap();
    put(&client, "outside").await;
    assert!(client.change([KeyClient::rename("outside", "b/a"), KeyClient::delete("b/a")]).await.is_empty());
    delete(&client, "b/a", ids(&client, "b/a").await[0]).await.unwrap();
    assert_eq!(versions(&client, "b/a").await.iter().map(|one| one.is_locked).collect::<Vec<_>>(), [true; 3]);

    client.pass(Duration::from_millis(DAY_MS - 1000)).await;
    assert_cause(destroy_with_bypass(&client, first).await, VersionLocked);
    client.pass(Duration::from_secs(2)).await;
    delete(&client, "b/a", first).await.unwrap();
    commit(&client, wire::CommitBlobRequest { recodes: true, ..rewrite(&client, "b/a").await }).await.unwrap();
    assert_consistent(&client).await;
}

#[tokio::test(start_paused = true)]
async fn retention_only_grows_unless_governance_is_bypassed() {
    let client = locked("enabled").await;
    for (mode, other) in [(Governance, Compliance), (Compliance, Governance)] {
        for (new_mode, days) in [(mode, 2), (other, 4), (Unspecified, 0)] {
            put(&client, "b/a").await;
            retain(&client, mode, 2, false).await.unwrap();
            retain(&client, mode, 3, false).await.unwrap();
            assert_cause(retain(&client, new_mode, days, false).await, VersionLocked);
            assert_eq!(retain(&client, new_mode, days, true).await.is_ok(), mode == Governance);
        }
    }
    assert!(matches!(refusal(retain(&client, Compliance, 3_000_000, false).await), Refusal::InvalidRequest { .. }));
}

#[tokio::test(start_paused = true)]
async fn legal_hold_resists_a_bypass_until_it_is_released() {
    let client = locked("governance 1d").await;
    let (id, blobs) = (put(&client, "b/a").await, &client.world.leader.blobs);
    blobs.set_object_lock(&lock_change(&client, Change::LegalHold(true), false)).await.unwrap();
    assert_cause(destroy_with_bypass(&client, id).await, VersionLocked);
    blobs.set_object_lock(&lock_change(&client, Change::LegalHold(false), false)).await.unwrap();
    assert_cause(delete(&client, "b/a", id).await, VersionLocked);
    destroy_with_bypass(&client, id).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn clock_that_is_a_year_ahead_ends_no_retention_even_through_an_extension() {
    for restarts in [false, true] {
        let mut client = locked("compliance 60d").await;
        let id = put(&client, "b/a").await;
        if restarts {
            client = client.restart_after(YEAR_MS).await;
        } else {
            client.step_clock(YEAR_MS).await;
        }
        assert_cause(delete(&client, "b/a", id).await, VersionLocked);
        // By then, the masters have accepted the new date.
        client.pass(31 * DAY).await;
        assert_cause(retain(&client, Unspecified, 0, true).await, VersionLocked);
        retain(&client, Compliance, 1, false).await.unwrap();
        client.pass(28 * DAY).await;
        assert_cause(delete(&client, "b/a", id).await, VersionLocked);
        client.pass(2 * DAY).await;
        delete(&client, "b/a", id).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn retention_that_begins_under_a_wrong_clock_lasts_for_its_period() {
    for shift_ms in [YEAR_MS, -YEAR_MS] {
        let client = locked("compliance 2d").await;
        client.step_clock(shift_ms).await;
        let id = put(&client, "b/a").await;
        client.step_clock(-shift_ms).await;
        client.pass(DAY).await;
        assert_cause(delete(&client, "b/a", id).await, VersionLocked);
        client.pass(DAY).await;
        delete(&client, "b/a", id).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn commit_fails_if_its_lock_would_protect_nothing() {
    let client = versioned().await;
    let retained = |key: &str, until_ms| {
        let lock = Some(wire::ObjectLock { retention: Some(retention(Compliance, until_ms)), legal_hold: None });
        wire::CommitBlobRequest { lock, ..empty(&client, key) }
    };
    for key in ["b/a", "b/", "outside"] {
        assert_cause(commit(&client, retained(key, client.now_ms() + DAY_MS)).await, NoObjectLock);
    }
    assert!(matches!(refusal(commit(&client, retained("b/a", 1)).await), Refusal::InvalidRequest { .. }));
    assert!(ids(&client, "b/a").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn lock_protects_the_headers_of_an_object_but_not_its_tags() {
    let client = locked("compliance 1d").await;
    let etag = Some(wire::EntityTag { hash: vec![1; 16].into(), parts: 0 });
    commit(&client, wire::CommitBlobRequest { etag, ..empty(&client, "b/a") }).await.unwrap();
    assert_cause(set_attribute(&client, "b/a", 0, "user.s3.headers").await, VersionLocked);
    for name in ["user.s3.tags", "user.note"] {
        set_attribute(&client, "b/a", 0, name).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn rights_to_write_and_delete_do_not_manage_versions() {
    let client = locked("enabled").await;
    let id = put(&client, "b/a").await;
    let grants = vec![wire::Grant { read: true, write: true, delete: true, list: true, ..Default::default() }];
    let blobs = client.world.leader.blobs.clone().with_rights(Some(wire::Rights { grants }));
    let lock = Some(wire::ObjectLock { retention: None, legal_hold: Some(true) });
    let imports = Some(wire::VersionImport { number: 5, ..Default::default() });
    for request in [
        wire::CommitBlobRequest { recodes: true, ..rewrite(&client, "b/a").await },
        wire::CommitBlobRequest { lock, ..empty(&client, "b/a") },
        wire::CommitBlobRequest { imports, ..empty(&client, "b/a") },
    ] {
        assert_cause(blobs.commit(request).await, MayNotManageVersions);
    }
    for (change, bypasses) in [(Change::LegalHold(false), false), (Change::Retention(retention(Unspecified, 0)), true)]
    {
        assert_cause(blobs.set_object_lock(&lock_change(&client, change, bypasses)).await, MayNotManageVersions);
    }
    let append = wire::CommitBlobRequest { appends: true, ..rewrite(&client, "b/a").await };
    let appended = blobs.commit(append).await.unwrap().version_id;
    let deleted = blobs.delete_objects(&deletions(&client, "b/a", &[id, 0])).await.unwrap().deleted;
    assert!(!deleted[0].refusal.is_empty());
    assert_eq!(ids(&client, "b/a").await, [deleted[1].version_id, appended, id]);
}
