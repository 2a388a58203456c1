//! Goal: the library's basic calls work against real daemons, and a mount sees the same blobs.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use cairn_fs::client::{
    Attributes, Client, ClientError, ClientOptions, Key, Layout, Part, Point, Precondition, PutOptions,
};
use cairn_tests::scale::{FULL, Scale};
use cairn_tests::workload::random_bytes;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, wait};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[test]
fn library_and_mount_see_the_same_blobs() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let mount = cluster.mount("mount");
    let large: Vec<u8> = (0..3_000_000_u32).map(|index| (index % 251) as u8).collect();
    fs::write(mount.path().join("from-mount"), &large).unwrap();

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let masters = cluster.masters().split(',').map(String::from).collect();
        let blobs = Client::connect(ClientOptions::new(masters, "test")).await.unwrap().blobs();
        assert_eq!(blobs.get("from-mount", 1_000_000..2_500_000).await.unwrap(), large[1_000_000..2_500_000]);

        let first = blobs.put("small.txt", "first").await.unwrap();
        let replace_first = PutOptions::default().with_precondition(Precondition::Blob(first.blob));
        blobs.put_with("small.txt", "second", replace_first).await.unwrap();
        let conflict = blobs.put_with("small.txt", "third", replace_first).await.unwrap_err();
        assert!(matches!(conflict, ClientError::KeyChanged { .. }), "{conflict}");

        let (mut reader, mut writer) = (blobs.reader("from-mount").await.unwrap(), blobs.writer("copy.txt").unwrap());
        blobs.delete("from-mount").await.unwrap();
        tokio::io::copy(&mut (&mut reader).take(1_000_000), &mut writer).await.unwrap();
        cluster.kill("node-2");
        tokio::io::copy(&mut reader, &mut writer).await.unwrap();
        writer.shutdown().await.unwrap();

        let listed = blobs.list("*.txt").map_ok(|(key, entry)| (key.to_string(), entry.size_bytes));
        let listed: Vec<_> = listed.try_collect().await.unwrap();
        assert_eq!(listed, [("copy.txt".to_owned(), 3_000_000), ("small.txt".to_owned(), 6)]);
    });

    assert!(fs::read(mount.path().join("copy.txt")).unwrap() == large);
    assert_eq!(fs::read_to_string(mount.path().join("small.txt")).unwrap(), "second");
    let metadata = fs::metadata(mount.path().join("small.txt")).unwrap();
    assert_eq!((metadata.mode() & 0o7777, metadata.uid()), (0o644, nix::unistd::geteuid().as_raw()));
    assert!(metadata.mtime() > 0);
}

#[test]
#[ignore = "extends uploads_become_ordinary_files_or_expire"]
fn many_parts_are_composed_without_copying() {
    const PART_BYTES: usize = 8 << 10;
    let count: usize = if Scale::from_environment() == FULL { 10_000 } else { 1000 };
    let cluster = DevCluster::start(ClusterOptions::one_master()).without_history();
    cluster.run(&["settings", "set", "--collection-grace", "1s"]).expect_success();
    let layout = Some(Layout::new(2, 4, 4096, 1 << 20).unwrap());
    let bytes = random_bytes(1, count * PART_BYTES - 1000);
    let key = |text: &str| Key::try_from(text).unwrap();
    let attributes = Attributes { mode: 0o644, ..Attributes::default() };

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let masters = cluster.masters().split(',').map(String::from).collect();
        let client = &Client::connect(ClientOptions::new(masters, "test")).await.unwrap();
        let upload = async |(number, part): (usize, &[u8])| {
            // Some offsets are wrong, as for a last part whose offset is estimated from its own size.
            let offset = if number % 100 == 7 { 0 } else { (number * PART_BYTES) as u64 };
            let mut writer = client.part_writer(key(&format!("part-{number}")), Precondition::None, layout, offset);
            writer.write(part).await.unwrap();
            writer.commit_part(attributes).await.unwrap()
        };
        let parts: Vec<Part> =
            stream::iter(bytes.chunks(PART_BYTES).enumerate()).map(upload).buffered(16).collect().await;
        let compose =
            async |name, parts: &[Part]| client.compose(key(name), Precondition::Absent, parts, attributes).await;
        assert_eq!(compose("whole", &parts).await.unwrap().size_bytes, bytes.len() as u64);

        let partial_row_first = compose("refused", &[parts[count - 1].clone(), parts[0].clone()]).await.unwrap_err();
        assert!(partial_row_first.to_string().contains("a multiple of 8192"), "{partial_row_first}");
        let delete = async |part: &Part| client.delete(&part.key, Precondition::None).await.unwrap();
        stream::iter(&parts).for_each_concurrent(32, delete).await;
        assert!(matches!(compose("refused", &parts[..2]).await, Err(ClientError::KeyNotFound { .. })));
        client.clone().close().await;
    });

    cluster.wait_clean(Duration::from_mins(3));
    cluster.settle();
    assert_eq!(cluster.stored_chunks(), 6 * count as u64, "the whole has the parts' chunks and no others");
    let copy = cluster.scratch_dir("copy").join("whole");
    cluster.run(&["get", "whole", copy.to_str().unwrap()]).expect_success();
    assert!(fs::read(copy).unwrap() == bytes);
}

#[test]
fn past_view_refuses_a_thinned_state() {
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let [busy, quiet] = ["d/busy", "quiet"].map(|name| Key::try_from(name).unwrap());
    let (client, versions) = runtime.block_on(async {
        let masters = cluster.masters().split(',').map(str::to_owned).collect();
        let client = Client::connect(ClientOptions::new(masters, "test")).await.unwrap();
        client.blobs().put(quiet.as_str(), "same").await.unwrap();
        let mut versions = Vec::new();
        for number in 0..1010 {
            client.blobs().put(busy.as_str(), number.to_string()).await.unwrap();
            if number == 2 {
                versions = client.versions(&busy).await.unwrap();
            }
        }
        (client, versions)
    });
    // The oldest version stays, and so does one that was current at a full minute.
    let thinned = wait::within(COMMAND_DEADLINE, || {
        let kept = runtime.block_on(client.versions(&busy)).unwrap();
        versions.iter().map(|old| old.since_index).find(|old| kept.iter().all(|one| one.since_index != *old))
    });
    runtime.block_on(async {
        let view = client.view_at(&Point::State(thinned.unwrap())).await.unwrap();
        let results = [
            view.entry(&busy).await.map(drop),
            view.look_up(&busy).await.map(drop),
            view.user_attributes(&busy).await.map(drop),
            view.list("", None, 10).await.map(drop),
            view.list_directory("d/", None, 10).await.map(drop),
        ];
        assert!(results.iter().all(|result| matches!(result, Err(ClientError::Refused { .. }))), "{results:?}");
        assert!(view.entry(&quiet).await.unwrap().is_some());
        assert_eq!(view.list("", Some(&busy), 10).await.unwrap().keys.len(), 1);
        assert!(view.accepting_inexact().entry(&busy).await.unwrap().is_some());
    });
}
