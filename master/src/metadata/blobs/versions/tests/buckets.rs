//! The settings of a bucket with versioning, and its end.

use std::time::Duration;

use cairn_proto::RefusalCause::{BucketHasVersions, LockNeedsVersioning};
use cairn_proto::records::{Key, LockSetting, Precondition, VersioningMode};
use cairn_proto::security::Requester;
use cairn_proto::wire::{BucketSettingKind, DirectoryOutcome};
use cairn_proto::{Refusal, wire};

use super::{
    NULL, assert_cause, assert_consistent, commit, delete, deletions, empty, plain, put, send, set, versioned,
};
use crate::fakes::{KeyClient, refusal};
use crate::metadata::blobs::{KeyChanges, plan_delete};
use crate::store::{Command, CommitError, StoreSession};

/// Returns the command that deletes `key` in the present state.
fn planned_deletion(client: &KeyClient, key: &str) -> Command {
    let (context, key) = (&client.world.leader.context, Key::try_from(key).unwrap());
    let mut session = StoreSession::new(context.ledger.view().unwrap());
    let plan =
        |session: &mut StoreSession, changes: &mut KeyChanges| plan_delete(session, &key, Precondition::None, changes);
    KeyChanges::collect(&mut session, &context.clock, plan).unwrap();
    session.into_command()
}

async fn assert_outdated(client: &KeyClient, command: Command) {
    let result = client.world.leader.context.ledger.commit(command).await;
    assert!(matches!(result, Err(CommitError::ConditionFailed { .. })), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn object_lock_needs_versioning_and_neither_can_be_removed() {
    let client = plain(Duration::ZERO).await;
    assert_cause(set(&client, LockSetting::default()).await, LockNeedsVersioning);
    set(&client, VersioningMode::Enabled).await.unwrap();
    set(&client, LockSetting::default()).await.unwrap();
    assert_cause(set(&client, VersioningMode::Suspended).await, LockNeedsVersioning);
    for kind in [BucketSettingKind::Versioning, BucketSettingKind::ObjectLock] {
        let removal = wire::BucketSetting::new(kind, String::new());
        assert!(matches!(refusal(set(&client, removal).await), Refusal::InvalidRequest { .. }));
    }
}

#[tokio::test(start_paused = true)]
async fn bucket_ends_only_without_versions() {
    let client = plain(Duration::ZERO).await;
    let (directories, by) = (&client.world.leader.directories, Requester::default());
    put(&client, "b/a").await;
    put(&client, "c/a").await;
    set(&client, VersioningMode::Enabled).await.unwrap();
    assert_cause(delete(&client, "b/", 0).await, BucketHasVersions);
    let marker = delete(&client, "b/a", 0).await.unwrap();

    let changes = [KeyClient::delete("b/"), KeyClient::rename("b/", "d/"), KeyClient::rename("c/a", "b/")];
    assert_eq!(client.change(changes).await, [0, 1, 2]);
    for (from, to) in [("b/", "d/"), ("c/", "b/")] {
        let request = wire::RenameDirectoryRequest {
            request: client.id(),
            from: from.into(),
            to: to.into(),
            ..Default::default()
        };
        assert_cause(directories.rename(&by, request).await, BucketHasVersions);
    }
    commit(&client, empty(&client, "b/")).await.unwrap();
    for expected in [DirectoryOutcome::NotEmpty, DirectoryOutcome::Done] {
        let request = wire::RemoveDirectoryRequest { request: client.id(), marker: "b/".into() };
        assert_eq!(directories.remove(&by, request).await.unwrap().outcome(), expected);
        send(&client, deletions(&client, "b/a", &[NULL, marker])).await.unwrap();
    }
    assert_eq!(put(&client, "b/a").await, 0);
    assert_consistent(&client).await;
}

#[tokio::test(start_paused = true)]
async fn change_that_was_planned_before_versioning_began_is_planned_again() {
    let client = plain(Duration::ZERO).await;
    put(&client, "b/a").await;
    let command = planned_deletion(&client, "b/a");
    set(&client, VersioningMode::Enabled).await.unwrap();
    assert_outdated(&client, command).await;
}

#[tokio::test(start_paused = true)]
async fn deletion_of_a_bucket_conflicts_with_its_first_version() {
    let client = versioned().await;
    let command = planned_deletion(&client, "b/");
    put(&client, "outside").await;
    assert_eq!(client.change([KeyClient::rename("outside", "b/a"), KeyClient::delete("b/")]).await, [1]);
    assert_outdated(&client, command).await;
}
