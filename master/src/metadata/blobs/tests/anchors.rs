//! Commits whose file or directory has been renamed.

use std::time::Duration;

use cairn_proto::records::StampedEntry;
use cairn_proto::wire::key_anchor::Number;
use cairn_proto::{Refusal, wire};

use crate::fakes::{KeyClient, refusal};

fn number_of(entry: &wire::KeyEntry) -> u64 {
    StampedEntry::try_from(entry.clone()).unwrap().entry.file
}

async fn anchored(client: &KeyClient, key: &str, number: Number) -> wire::CommitBlobRequest {
    let anchor = Some(wire::KeyAnchor { number: Some(number) });
    wire::CommitBlobRequest { anchor, ..client.written(key).await.unwrap() }
}

#[tokio::test(start_paused = true)]
async fn anchored_commit_applies_once_at_the_current_key() {
    let client = KeyClient::new(Duration::ZERO).await;
    let file = number_of(&client.put("log").await.unwrap());
    client.change([KeyClient::rename("log", "log.1")]).await;
    let successor = client.put("log").await.unwrap();
    let (request, blobs) = (anchored(&client, "log", Number::File(file)).await, &client.world.leader.blobs);
    let reply = blobs.commit(request.clone()).await.unwrap();
    assert_eq!((reply.moved_to.as_str(), number_of(reply.entry.as_ref().unwrap())), ("log.1", file));
    client.change([KeyClient::rename("log.1", "log.2")]).await;
    assert_eq!(blobs.commit(request.clone()).await.unwrap(), reply);
    client.world.leader.close_session(client.session).await.unwrap();
    assert_eq!(blobs.commit(request).await.unwrap().moved_to, "log.1");
    assert_eq!(client.world.look_up("log").await.unwrap().entry, Some(successor));
}

#[tokio::test(start_paused = true)]
async fn anchor_gives_no_right_and_reveals_no_key() {
    let client = KeyClient::new(Duration::ZERO).await;
    let grant = |prefix: &str, delete| wire::Grant {
        prefix: prefix.into(),
        read: true,
        write: true,
        list: true,
        delete,
        ..Default::default()
    };
    let rights = wire::Rights { grants: vec![grant("team/", true), grant("archive/", false)] };
    let blobs = client.world.leader.blobs.clone().with_rights(Some(rights));
    let (file, marker) = (client.put("private/log").await.unwrap(), client.put("private/").await.unwrap());
    for number in [Number::File(number_of(&file)), Number::Directory(number_of(&marker))] {
        let request = anchored(&client, "team/log", number).await;
        let follow = wire::FollowKeyRequest { key: "team/log".into(), anchor: request.anchor, min_applied_index: 0 };
        assert_eq!(blobs.follow_key(follow).await.unwrap().key, "");
        assert!(
            matches!(refusal(blobs.commit(request).await), Refusal::AccessDenied { why } if !why.contains("private"))
        );
    }
    client.change([KeyClient::rename("private/log", "archive/log")]).await;
    let request = anchored(&client, "team/log", Number::File(number_of(&file))).await;
    assert_eq!(refusal(blobs.commit(request).await), Refusal::KeyExists { key: "archive/log".into() });
}

#[tokio::test(start_paused = true)]
async fn missing_marker_does_not_bring_a_directory_back() {
    let client = KeyClient::new(Duration::ZERO).await;
    client.put("b/file").await.unwrap();
    for (marker, exists) in [("a/", false), ("b/", true)] {
        let request =
            wire::CommitBlobRequest { marks_existing_directory: true, ..client.written(marker).await.unwrap() };
        assert_eq!(client.world.leader.blobs.commit(request).await.is_ok(), exists);
    }
}
