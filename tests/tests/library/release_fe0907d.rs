//! A user of the library at release 0.4.0. This file is frozen: if it stops compiling, fix the library.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use cairn_fs::client::{
    Anchoring, AsyncBlobWriter, BlobReader, BlobWriter, Blobs, Bytes, Client, ClientError, Inspection, Key,
    KeyReservation, KeyView, KeyWatch, MasterBackup, SegmentWriter, VerifiedRows,
};
use cairn_fs::filesystem::{ClientStore, Drained};
use cairn_fs::fuse::{LockScope, Mount, MountError, MountFeatures, MountOptions};

async fn read_refused_version(client: &Client, key: &Key) -> Result<Bytes, Box<dyn Error>> {
    let version = client.refused_versions(key).await?.pop().ok_or("no conflict")?;
    let blob = client.look_up_version(&version).await?.ok_or("the version has expired")?;
    Ok(client.reader(blob.into()).read(0, 4096).await?)
}

async fn reserve(client: &Client, key: &Key, anchoring: Anchoring) -> Result<Option<KeyReservation>, ClientError> {
    match client.reserve_key(key, anchoring).await {
        Err(error) if error.is_key_reserved() => Ok(None),
        result => result,
    }
}

async fn mount(
    store: ClientStore,
    options: MountOptions,
    locks: LockScope,
    path: &Path,
) -> Result<Drained, MountError> {
    let mut features = MountFeatures::default();
    features.directories = true;
    features.copies_hard_links = true;
    features.locks = locks;
    features.commit_interval = Some(Duration::from_secs(5));
    Ok(Mount::with_features(store, options, features, path).await?.detach().await?.drain().await)
}

/// Users can spawn these calls, in addition to those that `release_48d3273` lists.
fn futures_are_send(client: &Client, blobs: &Blobs) {
    fn send(_: impl Future + Send) {}
    fn any<T>() -> T {
        unreachable!("only compiled")
    }

    send(Client::connect(any()));
    send(Client::close(any()));
    send(client.all_versions(any()));
    send(client.allows_special_files());
    send(client.follow_key(any(), any()));
    send(client.former_keys(any(), any::<&str>(), any()));
    send(client.look_up_version(any()));
    send(client.recode(any(), any(), |_| ()));
    send(client.refused_versions(any()));
    send(client.rename_into(any(), any(), any(), any()));
    send(client.reserve_key(any(), any()));
    send(client.set_masked_attributes(any(), any(), any(), any()));
    send(client.status_for(any()));
    send(client.wait_until_mounts_know_quotas());
    send(blobs.delete("key"));
    send(blobs.get("key", ..));
    send(blobs.put("key", "contents"));
    send(blobs.put_with("key", "contents", any()));
    send(blobs.reader("key"));
    send(AsyncBlobWriter::commit(any()));
    send(BlobReader::read(any(), any(), any()));
    send(BlobWriter::abort(any()));
    send(BlobWriter::commit(any(), any()));
    send(BlobWriter::commit_part(any(), any()));
    send(BlobWriter::write(any(), b"contents"));
    send(BlobWriter::write_zeros(any(), any()));
    send(Inspection::next(any()));
    send(KeyView::release(any()));
    send(KeyWatch::next(any()));
    send(MasterBackup::next(any()));
    send(SegmentWriter::abort(any()));
    send(SegmentWriter::read_row(any(), any(), any()));
    send(SegmentWriter::seal(any()));
    send(SegmentWriter::seal_for(any(), any()));
    send(SegmentWriter::write_row(any(), any(), any()));
    send(VerifiedRows::next(any()));
}
