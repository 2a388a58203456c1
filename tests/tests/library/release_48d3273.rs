//! A user of the library at release 48d3273. This file is frozen: if it stops compiling, fix the library.

use std::error::Error;
use std::path::Path;

use cairn_fs::client::proto::records::Segment;
use cairn_fs::client::{
    Attributes, BlobCommit, Client, ClientError, ClientOptions, Credentials, FileChange, Key, KeyEntry, KeyView,
    Layout, ListPage, Point, Precondition, Protection, PutOptions,
};
use cairn_fs::filesystem::{BlobStore, Capacity, ClientStore, DirectoryAttributes, Drained};
use cairn_fs::fuse::{Mount, MountError, MountOptions};
use futures_util::TryStreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

async fn store_and_read(masters: Vec<String>, access_key: &Path, layout: Layout) -> Result<(), Box<dyn Error>> {
    let protection = Some(Protection::new(&Credentials::read(access_key)?, false)?);
    let client = Client::connect(ClientOptions { protection, ..ClientOptions::new(masters, "example") }).await?;
    let blobs = client.blobs();
    blobs.put("small", "Hello, world").await?;
    assert_eq!(blobs.get("small", 7..).await?, "world");

    let options = PutOptions::default().with_precondition(Precondition::Absent).with_layout(layout);
    let mut writer = blobs.writer_with("large", options)?;
    writer.write_all(b"xxx").await?;
    writer.commit().await?;
    blobs.reader("large").await?.read_exact(&mut [0; 3]).await?;

    let _: Vec<(Key, KeyEntry)> = blobs.list("*").try_collect().await?;
    blobs.delete("small").await?;
    client.close().await;
    Ok(())
}

async fn revert(client: &Client, key: &Key, point: &Point) -> Result<KeyEntry, Box<dyn Error>> {
    client.create_snapshot("before").await?;
    let index = client.view_at(point).await?.index().ok_or("not a past state")?;
    Ok(client.restore(key, index, Precondition::None).await?)
}

async fn mount(store: ClientStore, options: MountOptions, path: &Path) -> Result<Drained, MountError> {
    Mount::new(store, options, path).await?.unmount().await
}

fn program() -> std::process::ExitCode {
    cairn_fs::cli::main()
}

/// A store of the user's own, with only the required methods.
struct Wrapper<S>(S);

impl<S: BlobStore> BlobStore for Wrapper<S> {
    type Segment = S::Segment;
    type Blob = S::Blob;
    type Watch = S::Watch;

    fn known_entry(&self, key: &Key) -> Option<KeyEntry> {
        self.0.known_entry(key)
    }

    async fn entry(&self, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
        self.0.entry(key).await
    }

    async fn open(&self, key: &Key) -> Result<Option<Self::Blob>, ClientError> {
        self.0.open(key).await
    }

    async fn is_write_once(&self) -> Result<bool, ClientError> {
        self.0.is_write_once().await
    }

    async fn list(&self, start_after: Option<&Key>, limit: u32) -> Result<ListPage, ClientError> {
        self.0.list(start_after, limit).await
    }

    async fn begin(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<Self::Segment, ClientError> {
        self.0.begin(key, precondition, layout).await
    }

    async fn commit(&self, commit: BlobCommit, file: FileChange) -> Result<KeyEntry, ClientError> {
        self.0.commit(commit, file).await
    }

    async fn discard(&self, sealed: &Segment) {
        self.0.discard(sealed).await
    }

    async fn delete(&self, key: &Key) -> Result<(), ClientError> {
        self.0.delete(key).await
    }

    async fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
        self.0.rename(from, to, no_replace).await
    }

    async fn set_attributes(
        &self,
        key: &Key,
        entry: &KeyEntry,
        attributes: Attributes,
    ) -> Result<KeyEntry, ClientError> {
        self.0.set_attributes(key, entry, attributes).await
    }

    async fn capacity(&self) -> Result<Capacity, ClientError> {
        self.0.capacity().await
    }

    async fn directory(&self) -> Result<DirectoryAttributes, ClientError> {
        self.0.directory().await
    }

    async fn set_directory(&self, attributes: DirectoryAttributes) -> Result<(), ClientError> {
        self.0.set_directory(attributes).await
    }

    fn watch(&self) -> Self::Watch {
        self.0.watch()
    }

    fn made_change(&self, index: u64) -> bool {
        self.0.made_change(index)
    }
}

/// Users can spawn these calls, which their signatures do not show.
fn futures_are_send(client: &Client, view: &KeyView) {
    fn send(_: impl Future + Send) {}
    fn any<T>() -> T {
        unreachable!("only compiled")
    }

    send(client.accept_older_state());
    send(client.accept_older_state_of(any::<&[_]>()));
    send(client.access_clock_ms());
    send(client.access_key_listing());
    send(client.access_keys());
    send(client.activity(any()));
    send(client.add_master(any::<&str>()));
    send(client.adopt_orphan(any()));
    send(client.allows_links_and_user_attributes());
    send(client.append_value(any(), any()));
    send(client.back_up_masters());
    send(client.begin(any(), any(), any()));
    send(client.change_cluster_settings(any()));
    send(client.change_names(any::<&[_]>()));
    send(client.change_names_once(any::<&[_]>()));
    send(client.change_user_attributes(any(), any(), any()));
    send(client.check_chunk(any(), any(), any()));
    send(client.check_directories());
    send(client.check_rights(any(), any::<&[_]>()));
    send(client.cluster_settings());
    send(client.commit(any()));
    send(client.commit_after(any::<&[_]>(), any(), any()));
    send(client.commit_file(any(), any()));
    send(client.commit_with_user_attributes(any(), any(), any()));
    send(client.compose(any(), any(), any::<&[_]>(), any()));
    send(client.create_snapshot(any::<&str>()));
    send(client.default_layout());
    send(client.delete(any(), any()));
    send(client.delete_snapshot(any::<&str>()));
    send(client.deleted(any::<&str>(), any(), any()));
    send(client.discard(any()));
    send(client.entry(any()));
    send(client.get_value(any()));
    send(client.heal_status());
    send(client.inspect());
    send(client.is_write_once());
    send(client.keys_with_history(any()));
    send(client.leader());
    send(client.list(any::<&str>(), any(), any()));
    send(client.list_stamped(any::<&str>(), any(), any()));
    send(client.lock_holders(any()));
    send(client.look_up(any()));
    send(client.look_up_after(any(), any()));
    send(client.masters());
    send(client.node_events(any()));
    send(client.nodes());
    send(client.orphans(any()));
    send(client.orphans_page(any()));
    send(client.owns(any::<&[_]>()));
    send(client.plan_drain(any()));
    send(client.plan_removal(any()));
    send(client.purge(any()));
    send(client.put_access_key(any()));
    send(client.put_value(any(), any()));
    send(client.quotas());
    send(client.quotas_over(any::<&str>()));
    send(client.rebalance());
    send(client.recover_orphan(any()));
    send(client.remove_directory(any()));
    send(client.remove_master(any()));
    send(client.remove_node(any(), any()));
    send(client.rename(any(), any(), any()));
    send(client.rename_directory(any(), any(), any()));
    send(client.rename_directory_into(any(), any(), any(), any()));
    send(client.restore(any(), any(), any()));
    send(client.scrub_status());
    send(client.set_attributes(any(), any(), any()));
    send(client.set_attributes_stamped(any(), any(), any()));
    send(client.set_node_intent(any(), any(), any()));
    send(client.set_quota(any::<&str>(), any()));
    send(client.set_rebalance(any()));
    send(client.set_s3_secret(any(), any()));
    send(client.snapshots());
    send(client.stamped_entry(any()));
    send(client.start_healing());
    send(client.start_scrubs(any(), any()));
    send(client.status());
    send(client.touch_directories(any::<&[_]>()));
    send(client.transfer_elected(any()));
    send(client.user_attributes(any()));
    send(client.versions(any()));
    send(client.view_at(any()));
    send(view.entry(any()));
    send(view.find_name(any()));
    send(view.hold(any::<&str>()));
    send(view.list(any::<&str>(), any(), any()));
    send(view.list_directory(any::<&str>(), any(), any()));
    send(view.look_up(any()));
    send(view.user_attributes(any()));
}
