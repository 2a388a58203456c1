//! The versions that changes of keys leave, and their destruction.

use std::time::Duration;

use cairn_proto::records::{Precondition, UserAttributes, VersioningMode};
use cairn_proto::{Refusal, RefusalCause, wire};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::{
    DAY, DAY_MS, NULL, assert_cause, assert_consistent, commit, delete, deletions, empty, ids, limit_keys, look_up,
    markers, plain, put, rewrite, send, set, set_attribute, versioned, versions,
};
use crate::fakes::{KeyClient, refusal};
use crate::state::keys;

#[tokio::test(start_paused = true)]
async fn older_object_gets_its_null_record_at_its_first_change() {
    let client = plain(Duration::ZERO).await;
    assert_eq!(put(&client, "b/a").await, 0);
    set(&client, VersioningMode::Enabled).await.unwrap();
    assert_eq!(client.world.count(keys::OBJECTS), 0);
    assert_eq!(ids(&client, "b/a").await, [NULL]);
    client.change([KeyClient::delete("b/a")]).await;
    assert_eq!(markers(&client, "b/a").await, [true, false]);
    assert!(!client.list(0).await.unwrap().contains_key("b/a"));
    assert!(look_up(&client, "b/a", 0).await.unwrap().version.unwrap().is_delete_marker);
    assert_consistent(&client).await;
    assert_eq!(look_up(&client, "b/a", NULL).await.unwrap().segments.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn suspended_bucket_replaces_only_its_null_version() {
    let client = versioned().await;
    let kept = put(&client, "b/a").await;
    set(&client, VersioningMode::Suspended).await.unwrap();
    commit(&client, wire::CommitBlobRequest { appends: true, ..rewrite(&client, "b/a").await }).await.unwrap();
    assert_eq!(send(&client, deletions(&client, "b/a", &[0, 0])).await.unwrap(), NULL);
    assert_eq!(markers(&client, "b/a").await, [true, false]);
    assert_eq!([put(&client, "b/a").await, put(&client, "b/a").await], [NULL; 2]);
    assert_eq!(ids(&client, "b/a").await, [NULL, kept]);
    assert_consistent(&client).await;
    assert_eq!(client.world.count(keys::SEGMENTS), 2);
}

#[tokio::test(start_paused = true)]
async fn attributes_and_repeated_commits_add_no_version() {
    let client = versioned().await;
    let request = client.written("b/a").await.unwrap();
    let (old, new) = (commit(&client, request.clone()).await.unwrap(), put(&client, "b/a").await);
    assert_eq!(commit(&client, wire::CommitBlobRequest { request: client.id(), ..request }).await.unwrap(), old);
    client.change([KeyClient::chmod("b/a", 0o600)]).await;
    assert_eq!(set_attribute(&client, "b/a", old, "user.s3.tags").await.unwrap(), old);
    assert_eq!(ids(&client, "b/a").await, [new, old]);
    for (id, expected) in [(old, (0o644, true)), (new, (0o600, false))] {
        let entry = look_up(&client, "b/a", id).await.unwrap().entry.unwrap();
        assert_eq!((entry.attributes.unwrap().mode, entry.has_user_attributes), expected);
    }
    let marker = delete(&client, "b/a", 0).await.unwrap();
    assert_cause(set_attribute(&client, "b/a", marker, "user.s3.tags").await, RefusalCause::DeleteMarker);
    assert_consistent(&client).await;
}

#[tokio::test(start_paused = true)]
async fn append_replaces_only_a_version_without_an_etag_and_recoding_keeps_the_id() {
    let client = versioned().await;
    let etag = Some(wire::EntityTag { hash: vec![1; 16].into(), parts: 0 });
    let mut added = vec![commit(&client, wire::CommitBlobRequest { etag, ..empty(&client, "b/a") }).await.unwrap()];
    for (appends, recodes) in [(true, false), (true, false), (false, true)] {
        let request = wire::CommitBlobRequest { appends, recodes, ..rewrite(&client, "b/a").await };
        added.push(commit(&client, request).await.unwrap());
    }
    assert!(added[1] < added[2] && added[2] == added[3], "{added:?}");
    assert_eq!(ids(&client, "b/a").await, [added[2], added[0]]);
    assert_consistent(&client).await;
    assert_eq!(client.world.count(keys::SEGMENTS), 1);
}

#[tokio::test(start_paused = true)]
async fn version_that_becomes_current_again_keeps_its_id_etag_tags_and_age() {
    let client = versioned().await;
    let id = put(&client, "b/a").await;
    for name in ["user.s3.tags", "user.s3.checksum"] {
        set_attribute(&client, "b/a", 0, name).await.unwrap();
    }
    let before = look_up(&client, "b/a", 0).await.unwrap();
    client.pass(DAY).await;
    client.change([KeyClient::rename("b/a", "b/c")]).await;
    assert_eq!((markers(&client, "b/a").await, markers(&client, "b/c").await), (vec![true, false], vec![false]));
    assert!(versions(&client, "b/a").await[1].age_ms < DAY_MS);
    delete(&client, "b/a", ids(&client, "b/a").await[0]).await.unwrap();

    assert_eq!(ids(&client, "b/a").await, [id]);
    assert!(versions(&client, "b/a").await[0].age_ms >= DAY_MS);
    let after = client.world.look_up("b/a").await.unwrap();
    assert_eq!(after.blob.unwrap().extents, before.blob.unwrap().extents);
    let (old, mut new) = (before.entry.unwrap(), after.entry.unwrap());
    assert!(new.serial > old.serial);
    assert_eq!(new.etag, Some(wire::EntityTag { hash: old.blob, parts: 1 }));
    let attributes = UserAttributes::take_from(&mut new).unwrap();
    assert_eq!(attributes.iter().count(), 1, "the checksum described earlier contents");
    assert_consistent(&client).await;
}

#[tokio::test(start_paused = true)]
async fn history_and_versions_outlive_each_other() {
    let client = plain(Duration::from_mins(1)).await;
    set(&client, VersioningMode::Enabled).await.unwrap();
    let (kept, dropped) = (put(&client, "b/a").await, put(&client, "b/a").await);
    let point = client.snapshot("s").await;
    delete(&client, "b/a", dropped).await.unwrap();
    assert_consistent(&client).await;
    client.restore("b/a", point, Precondition::None).await.unwrap();
    client.delete_snapshot("s").await;
    client.pass(DAY).await;
    assert_consistent(&client).await;
    assert_eq!(client.world.count(keys::HISTORY), 0);
    assert_eq!(ids(&client, "b/a").await[1..], [kept]);
    assert_eq!(client.world.count(keys::SEGMENTS), 2);
}

#[tokio::test(start_paused = true)]
async fn versions_fill_a_quota_but_deletions_work_over_it_and_on_full_masters() {
    let client = versioned().await;
    limit_keys(&client, 3).await;
    let (old, new) = (put(&client, "b/a").await, put(&client, "b/a").await);
    assert!(refusal(client.put("b/a").await).is_quota_exceeded());
    assert_eq!(client.change([KeyClient::rename("b/a", "b/c")]).await, [0]);
    limit_keys(&client, 100).await;
    client.world.store.set_shortage(Some("master-2 is full"));
    assert_eq!(client.change([KeyClient::rename("b/a", "b/c")]).await, [0]);
    client.world.store.set_shortage(None);

    limit_keys(&client, 1).await;
    client.world.store.set_shortage(Some("master-2 is full"));
    let marker = delete(&client, "b/a", 0).await.unwrap();
    assert!(matches!(refusal(delete(&client, "b/a", 0).await), Refusal::NoSpace { .. }));
    send(&client, deletions(&client, "b/a", &[marker, new, old])).await.unwrap();
    client.world.store.set_shortage(None);
    assert_consistent(&client).await;
    assert_eq!([keys::OBJECTS, keys::OBJECT_HEADS, keys::SEGMENTS].map(|table| client.world.count(table)), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn ids_do_not_return_after_all_versions_are_gone() {
    let client = versioned().await;
    send(&client, deletions(&client, "b/a", &[0; 50])).await.unwrap();
    let used = ids(&client, "b/a").await;
    send(&client, deletions(&client, "b/a", &used)).await.unwrap();
    assert!(put(&client, "b/a").await > used[0]);
}

#[tokio::test(start_paused = true)]
async fn largest_batch_of_renames_fits_in_one_command() {
    let client = plain(DAY).await;
    let name = |number: usize| format!("b/{number:01000}");
    let attributes = vec![wire::UserAttribute { name: "user.a".into(), value: vec![1; 4090].into() }];
    for number in 0..512 {
        let user_attributes = Some(wire::UserAttributes { attributes: attributes.clone() });
        commit(&client, wire::CommitBlobRequest { user_attributes, ..empty(&client, &name(number)) }).await.unwrap();
    }
    set(&client, VersioningMode::Enabled).await.unwrap();
    let renames = (0..256).map(|number| KeyClient::rename(&name(number), &name(number + 256)));
    assert!(client.change(renames).await.is_empty());
    assert_eq!(client.world.count(keys::OBJECTS), 1024);
}

#[tokio::test(start_paused = true)]
async fn mixed_batches_keep_all_counts_and_leak_nothing() {
    const NAMES: [&str; 4] = ["b/a", "b/c", "b/d", "outside"];
    let mut random = StdRng::seed_from_u64(7);
    for period in [Duration::ZERO, Duration::from_mins(1)] {
        let client = plain(period).await;
        for _ in 0..30 {
            let names: [&str; 7] = std::array::from_fn(|_| *NAMES.choose(&mut random).unwrap());
            put(&client, names[0]).await;
            put(&client, names[1]).await;
            let mode = *[VersioningMode::Enabled, VersioningMode::Suspended].choose(&mut random).unwrap();
            set(&client, mode).await.unwrap();
            let renames = [KeyClient::rename(names[1], names[2]), KeyClient::rename(names[2], names[3])];
            client
                .change(renames.into_iter().chain([KeyClient::chmod(names[4], 0), KeyClient::delete(names[5])]))
                .await;
            let newest: Vec<u64> = ids(&client, names[6]).await.into_iter().take(3).chain([0, NULL]).collect();
            let chosen: [u64; 4] = std::array::from_fn(|_| *newest.choose(&mut random).unwrap());
            send(&client, deletions(&client, names[6], &chosen)).await.unwrap();
        }
        assert_consistent(&client).await;
        for name in NAMES {
            let all = [ids(&client, name).await, vec![NULL]].concat();
            send(&client, deletions(&client, name, &all)).await.unwrap();
        }
        client.pass(Duration::from_hours(1)).await;
        assert_consistent(&client).await;
        assert_eq!([keys::OBJECT_HEADS, keys::SEGMENTS, keys::BLOBS].map(|table| client.world.count(table)), [0, 0, 1]);
    }
}
