//! Goal: the library's basic calls work against real daemons, and a mount sees the same blobs.

use std::fs;
use std::os::unix::fs::MetadataExt;

use cairn_fs::client::{Client, ClientError, ClientOptions, Precondition, PutOptions};
use cairn_tests::{ClusterOptions, DevCluster, Machine, fuse};
use futures_util::TryStreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[test]
fn library_and_mount_see_the_same_blobs() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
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
