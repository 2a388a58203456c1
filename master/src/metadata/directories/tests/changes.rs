use std::cell::Cell;
use std::time::Duration;

use cairn_proto::records::{DIRECTORY_TOUCHES_LIMIT, KEY_LIMIT_BYTES, StampedEntry};
use cairn_proto::wire::DirectoryOutcome::{Done, NotEmpty};
use cairn_proto::wire::VersionEnd;
use cairn_proto::{Refusal, wire};
use futures_util::FutureExt;

use super::super::marker::Marker;
use super::super::remove::plan_remove;
use super::super::rename::DirectoryRename;
use super::{DAY, create, ledger, names, remove, rename, rename_request, send, with_keys};
use crate::fakes::{KeyClient, refusal};
use crate::metadata::blobs::KeyChanges;
use crate::store::{Command, CommitError, StoreSession};

fn stamped(entry: &wire::KeyEntry) -> StampedEntry {
    entry.clone().try_into().unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_an_empty_directory_is_removed() {
    let client = with_keys(DAY, &["a", "a/", "a0", "b/", "b/x", "c/x"]).await;
    client.put("d/").await.unwrap();
    for marker in ["b/", "c/", "d/"] {
        assert_eq!(remove(&client, marker).await.unwrap(), NotEmpty, "{marker}");
    }
    assert_eq!(remove(&client, "a/").await.unwrap(), Done);
    assert!(matches!(refusal(remove(&client, "a/").await), Refusal::KeyNotFound { .. }));
    assert!(matches!(refusal(remove(&client, "a").await), Refusal::InvalidKey { .. }));
    assert_eq!(names(&client).await, ["a", "a0", "b/", "b/x", "c/x", "d/"]);
    assert_eq!(client.versions("a/").await[0].end(), VersionEnd::Deleted);
}

#[tokio::test(start_paused = true)]
async fn rename_moves_the_entries_once_and_keeps_the_history() {
    let client = with_keys(DAY, &["a", "a/", "a//", "a/b/c", "a0", "z/"]).await;
    client.put("a/data").await.unwrap();
    let (before, index) = (client.list(0).await.unwrap(), client.index());
    let request = rename_request(&client, "a/", "z/");
    for _ in 0..2 {
        assert_eq!(send(&client, request.clone()).await.unwrap(), Done);
    }
    let after = client.list(0).await.unwrap();
    assert_eq!(names(&client).await, ["a", "a0", "z/", "z//", "z/b/c", "z/data"]);
    for name in ["/", "b/c", "data"] {
        assert_eq!(after[&format!("z/{name}")], before[&format!("a/{name}")]);
    }
    let (old, new) = (stamped(&before["a/"]), stamped(&after["z/"]));
    assert!(new.entry == old.entry && new.changed > old.changed);
    assert_eq!(client.list(index).await.unwrap(), before);
    assert_eq!(client.versions("a/data").await[0].end(), VersionEnd::Renamed);
    assert_eq!(client.fsck().await, []);
    assert_eq!(client.purge("z/data").await.dropped_versions, 2, "a purge follows the rename");
}

#[tokio::test(start_paused = true)]
async fn two_directories_cannot_move_into_each_other() {
    let client = with_keys(DAY, &["a/", "b/"]).await;
    let before = client.list(0).await.unwrap();
    let into = |from, to, parent: &str| wire::RenameDirectoryRequest {
        parent_file: stamped(&before[parent]).entry.file,
        ..rename_request(&client, from, to)
    };
    assert_eq!(send(&client, into("a/", "b/a/", "b/")).await.unwrap(), Done);
    assert!(matches!(refusal(send(&client, into("b/", "a/b/", "a/")).await), Refusal::KeyChanged { .. }));
    assert_eq!(names(&client).await, ["b/", "b/a/"]);
}

#[tokio::test(start_paused = true)]
async fn refused_rename_changes_nothing() {
    let long = format!("a/b/{}", "x".repeat(KEY_LIMIT_BYTES - 4));
    let client = with_keys(DAY, &["a/", "a/b/", &long, "empty/", "file", "full/x"]).await;
    let before = client.list(0).await.unwrap();
    for (from, to) in [("a/", "full/"), ("a/b/", "a/")] {
        assert_eq!(rename(&client, from, to).await.unwrap(), NotEmpty);
    }
    assert_eq!(rename(&client, "a/", "a/").await.unwrap(), Done);
    assert!(matches!(refusal(rename(&client, "none/", "b/").await), Refusal::KeyNotFound { .. }));
    assert!(matches!(refusal(rename(&client, "a/", "a/c/").await), Refusal::InvalidRequest { .. }));
    assert!(matches!(refusal(rename(&client, "a/", "empty/").await), Refusal::InvalidKey { .. }));
    assert_eq!(refusal(rename(&client, "full/", "file/").await), Refusal::KeyExists { key: "file".to_owned() });
    let no_replace = wire::RenameDirectoryRequest { no_replace: true, ..rename_request(&client, "full/", "empty/") };
    assert!(matches!(refusal(send(&client, no_replace).await), Refusal::KeyExists { .. }));
    let change =
        Some(wire::ClusterSettings { overwrite: Some(wire::OverwritePolicy::Worm.into()), ..Default::default() });
    let settings = &client.world.leader.cluster_settings;
    settings.change(wire::ChangeSettingsRequest { request: client.id(), change, is_confirmed: false }).await.unwrap();
    assert!(matches!(refusal(rename(&client, "full/", "empty/").await), Refusal::KeyExists { .. }));
    assert_eq!(client.list(0).await.unwrap(), before);
    assert_eq!(client.fsck().await, []);
}

#[tokio::test(start_paused = true)]
async fn quotas_and_the_disk_floor_apply_to_a_rename() {
    let client = with_keys(DAY, &["big/1", "big/2", "big/3", "q/to/", "small/", "small/1"]).await;
    client.set_quota("q/", Some(wire::QuotaLimits { keys: Some(2), bytes: None })).await;
    client.pass(Duration::from_secs(1)).await;
    assert!(refusal(rename(&client, "big/", "q/to/").await).is_quota_exceeded());
    assert_eq!(rename(&client, "small/", "q/to/").await.unwrap(), Done);
    assert_eq!(rename(&client, "q/to/", "q/on/").await.unwrap(), Done, "a full quota allows a rename within it");
    client.world.store.set_shortage(Some("full"));
    assert!(matches!(refusal(rename(&client, "big/", "bigger/").await), Refusal::NoSpace { .. }));
    assert_eq!(rename(&client, "q/on/", "on/").await.unwrap(), Done);
    assert_eq!(client.fsck().await, [], "the counters match the keys");
}

/// Plans a rename of `a/` to `b/` and a removal of `empty/`, each as a command of its own.
fn planned_commands(client: &KeyClient) -> [Command; 2] {
    let rename = DirectoryRename::try_from(&rename_request(client, "a/", "b/")).unwrap();
    [true, false].map(|is_rename| {
        let mut session = StoreSession::new(ledger(client).view().unwrap());
        let outcome = KeyChanges::collect(&mut session, &client.world.leader.context.clock, |session, key_changes| {
            if is_rename {
                rename.plan(session, cairn_proto::records::ChangeTime(1), key_changes)
            } else {
                plan_remove(session, &Marker::try_from("empty/")?, key_changes)
            }
        });
        assert_eq!(outcome.unwrap(), Done);
        session.into_command()
    })
}

#[tokio::test(start_paused = true)]
async fn command_fails_if_a_key_under_its_prefixes_changed_after_the_plan() {
    // Without a history, the rename reads no blob record, so only its conditions on the prefixes can fail.
    for (created, deleted, failing) in [
        (Some("a/new"), None, Some(0)),
        (Some("a/x"), None, Some(0)),
        (None, Some("a/x"), Some(0)),
        (Some("a/y"), Some("a/x"), Some(0)),
        (Some("b/new"), None, Some(0)),
        (Some("b"), None, Some(0)),
        (Some("empty/new"), None, Some(1)),
        (Some("a0"), None, None),
    ] {
        let client = with_keys(Duration::ZERO, &["a/", "a/x", "empty/"]).await;
        let commands = planned_commands(&client);
        if let Some(key) = created {
            create(&client, key).await;
        }
        client.change(deleted.map(KeyClient::delete)).await;
        for (position, command) in commands.into_iter().enumerate() {
            let result = ledger(&client).commit(command).await;
            let has_failed = matches!(result, Err(CommitError::ConditionFailed { .. }));
            assert_eq!(has_failed, failing == Some(position), "{created:?} {deleted:?} {result:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn removal_is_planned_again_after_a_concurrent_create() {
    let client = with_keys(DAY, &["a/"]).await;
    let (marker, runs) = (Marker::try_from("a/").unwrap(), Cell::new(0));
    let plan = |session: &mut StoreSession| {
        if runs.replace(runs.get() + 1) == 0 {
            // The session's view is already open, so this plan does not see the file.
            create(&client, "a/late").now_or_never().expect("the store in memory commits immediately");
        }
        KeyChanges::collect(session, &client.world.leader.context.clock, |session, key_changes| {
            plan_remove(session, &marker, key_changes)
        })
    };
    assert_eq!(ledger(&client).transact(plan).await.unwrap().result, NotEmpty);
    assert_eq!((runs.get(), names(&client).await), (2, vec!["a/".to_owned(), "a/late".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn create_waits_for_a_rename_that_has_begun() {
    let client = with_keys(DAY, &["a/1"]).await;
    let (renamed, _) = tokio::join!(biased; rename(&client, "a/", "b/"), create(&client, "a/2"));
    assert_eq!(renamed.unwrap(), Done);
    let [moved, created] = [client.versions("b/1").await, client.versions("a/2").await];
    assert!(moved[0].since_index < created[0].since_index);
    assert_eq!(names(&client).await, ["a/2", "b/1"]);
}

#[tokio::test(start_paused = true)]
async fn touch_advances_only_older_markers_of_the_same_file() {
    let client = with_keys(DAY, &["newer/", "replaced/", "touched/"]).await;
    let before = client.list(0).await.unwrap();
    let touch = |marker: &str, other_file: u64, later_ns: u64| {
        let old = stamped(before.get(marker).unwrap_or(&before["touched/"]));
        wire::DirectoryTouch {
            marker: marker.to_owned(),
            file: old.entry.file + other_file,
            time_ns: old.changed.0 + later_ns,
        }
    };
    let send = async |touches| {
        client.world.leader.directories.touch(wire::TouchDirectoriesRequest { request: client.id(), touches }).await
    };
    let touches = vec![touch("gone/", 0, 5), touch("newer/", 0, 0), touch("replaced/", 1, 5), touch("touched/", 0, 5)];
    let time_ns = touches[3].time_ns;
    send(touches).await.unwrap();
    let mut after = client.list(0).await.unwrap();
    let changed = stamped(&after.insert("touched/".to_owned(), before["touched/"].clone()).unwrap());
    assert_eq!(after, before);
    let attributes = changed.entry.attributes;
    let mtime_ns = attributes.mtime_seconds.unsigned_abs() * 1_000_000_000 + u64::from(attributes.mtime_nanoseconds);
    assert_eq!((changed.changed.0, mtime_ns, attributes.mode), (time_ns, time_ns, 0o750));
    let too_many = vec![touch("touched/", 0, 9); DIRECTORY_TOUCHES_LIMIT + 1];
    assert!(matches!(refusal(send(too_many).await), Refusal::InvalidRequest { .. }));
}
