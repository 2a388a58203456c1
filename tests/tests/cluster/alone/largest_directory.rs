//! Goal: the library's directory calls are atomic on real masters, in one command and in batches.

use std::time::Instant;

use cairn_fs::client::{
    Client, ClientOptions, DIRECTORY_RENAME_LIMIT, DirectoryChange, DirectoryTouch, FoundDirectory, Key, KeyWatch,
    WatchEvent,
};
use cairn_proto::records::ChangeTime;
use cairn_tests::{ClusterOptions, DevCluster};
use futures_util::{StreamExt, stream};

fn key(text: &str) -> Key {
    Key::try_from(text).unwrap()
}

async fn connect(cluster: &DevCluster) -> Client {
    Client::connect(ClientOptions::new(cluster.addresses(), "test")).await.unwrap()
}

async fn started_watch(client: &Client) -> KeyWatch {
    let mut watch = client.watch("");
    assert!(matches!(watch.next().await.unwrap(), WatchEvent::Begun { .. }));
    watch
}

#[test]
#[ignore = "extends s85_mv_of_a_large_directory_survives_a_crash_between_batches"]
fn largest_directory_is_renamed_in_one_watched_command() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(1).layout("1+0"));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = connect(&cluster).await;
        let (blobs, view) = (client.blobs(), client.view());
        let name = |number: usize| format!("old/{}/{number:0150}", number % 10);
        let names = (1..DIRECTORY_RENAME_LIMIT).map(name);
        stream::iter(names)
            .for_each_concurrent(64, async |name| assert_eq!(blobs.put(&name, "").await.unwrap().size_bytes, 0))
            .await;

        let mut watch = started_watch(&client).await;
        // The cache accepts only responses that are newer than the start of the watch.
        blobs.put("old/", "").await.unwrap();
        let file = key(&name(1));
        assert_eq!(view.find_name(&key(&format!("{file}/"))).await.unwrap().file, client.known_stamped_entry(&file));
        assert!(client.known_entry(&file).is_some());
        let started = Instant::now();
        assert_eq!(client.rename_directory(&key("old/"), &key("new/"), true).await, Ok(DirectoryChange::Done));
        println!("renamed {DIRECTORY_RENAME_LIMIT} keys in {:?}", started.elapsed());
        assert_eq!(client.known_entry(&file), None);
        let changes = loop {
            match watch.next().await.unwrap() {
                WatchEvent::Changes { changes, .. } if changes.len() > 1 => break changes,
                event => assert!(!matches!(event, WatchEvent::HistoryLost { .. })),
            }
        };
        let changes = &changes[changes.iter().position(|change| change.key.as_str() == "new/").unwrap()..];
        assert_eq!(changes.len(), 2 * DIRECTORY_RENAME_LIMIT);
        assert!(changes.iter().all(|change| change.index == changes[0].index) && client.made_change(changes[0].index));

        assert_eq!(view.find_name(&key("old/")).await.unwrap().directory, None);
        let page = view.list_directory("new/", None, 100).await.unwrap();
        assert_eq!((page.keys.len(), page.directories.len(), page.continue_after), (1, 10, None));
        assert_eq!(page.directories[0], (key("new/0/"), FoundDirectory::default()));
        let (marker, entry) = page.keys[0].clone();
        let time = ChangeTime(entry.changed.0 + 1);
        client
            .touch_directories(&[DirectoryTouch { marker: marker.clone(), file: entry.entry.file, time }])
            .await
            .unwrap();
        assert_eq!(client.known_entry(&marker), None);
        assert_eq!(view.find_name(&marker).await.unwrap().directory.unwrap().marker.unwrap().changed, time);

        blobs.put("new/one-more", "").await.unwrap();
        assert_eq!(client.rename_directory(&marker, &key("all/"), true).await, Ok(DirectoryChange::Done));
        while !matches!(watch.next().await.unwrap(), WatchEvent::HistoryLost { .. }) {}
        assert_eq!(client.remove_directory(&key("all/")).await, Ok(DirectoryChange::NotEmpty));
        rename_while_a_writer_creates_keys(&client, &connect(&cluster).await).await;
    });
    cluster.run(&["fsck"]).expect_success();
}

/// Each key must end up in exactly one of the two directories, and the writer must not starve the rename.
async fn rename_while_a_writer_creates_keys(client: &Client, writer: &Client) {
    let (renamed, created) = (std::cell::Cell::new(false), std::cell::Cell::new(0));
    let write = async |task: usize| {
        while !renamed.get() {
            writer.blobs().put(&format!("all/0/late-{task}-{}", created.replace(created.get() + 1)), "").await.unwrap();
        }
    };
    let rename = async {
        assert_eq!(client.rename_directory(&key("all/0/"), &key("moved/"), true).await, Ok(DirectoryChange::Done));
        renamed.set(true);
    };
    tokio::join!(stream::iter(0..8).for_each_concurrent(None, &write), rename);
    assert_eq!(client.blobs().list("*/late-*").count().await, created.get());
    assert_eq!(client.list("all/0/0*", None, 1).await.unwrap().keys, []);
}
