//! A user of the library at release 7cf1506 (format 2). This file is frozen: if it stops compiling, fix the library.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_fs::client::{
    BlobCommit, BlobReader, BlobWriter, ChunkFault, ChunkState, Client, ClientError, ClientOptions, FileChange,
    FoundBlob, Inspection, KeyWatch, ListPage, MasterBackup, NameChange, NameChangeKind, Precondition, SegmentWriter,
    VerifiedRows, WatchEvent,
};
use cairn_fs::filesystem::{ClientStore, Drained, LostFile, NameStore};
use cairn_fs::fuse::{Detached, Mount, MountError, MountOptions};
use cairn_proto::ids::{BlobId, NodeId, SegmentId, TransactionId};
use cairn_proto::records::{Attributes, Blob, Chunk, Key, KeyEntry, Node, Segment};
use cairn_proto::wire;

async fn store_and_read(masters: Vec<String>, key: Key, attributes: Attributes) -> Result<Bytes, ClientError> {
    let client = Client::connect(ClientOptions::new(masters, "example")).await?;
    let mut writer = client.writer(key.clone(), Precondition::Absent, None);
    writer.write(b"x").await?;
    writer.commit(attributes).await?;
    let found = client.look_up(&key).await?.expect("the key was just committed");
    let bytes = client.reader(found.into()).read(0, 1).await?;
    client.delete(&key, Precondition::None).await?;
    Ok(bytes)
}

async fn mount<S: NameStore>(store: S, options: MountOptions, path: &Path) -> Result<Drained, MountError> {
    let mount: Mount<S> = Mount::new(store, options, path).await?;
    let _: (&Path, Vec<LostFile>) = (mount.path(), mount.lost_files());
    let _: (io::Result<bool>, io::Result<File>) = (mount.is_there(), mount.abort_switch());
    mount.ended().await;
    mount.unmount().await
}

async fn mount_client(store: ClientStore, options: MountOptions, path: &Path) -> Result<Drained, MountError> {
    let detached: Detached<ClientStore> = Mount::new(store, options, path).await?.detach().await?;
    let _: usize = detached.open_handles();
    detached.unused().await;
    Ok(detached.drain().await)
}

async fn client_access_keys(this: &Client) -> Result<Vec<wire::AccessKey>, ClientError> {
    Client::access_keys(this).await
}

async fn client_put_access_key(this: &Client, key: wire::AccessKey) -> Result<(), ClientError> {
    Client::put_access_key(this, key).await
}

async fn client_check_chunk(
    this: &Client,
    found: &FoundBlob,
    segment: &Segment,
    chunk: usize,
) -> Result<Result<u64, ChunkFault>, ClientError> {
    Client::check_chunk(this, found, segment, chunk).await
}

fn chunk_fault_variants(value: &ChunkFault) {
    match value {
        ChunkFault::Unreachable(_) | ChunkFault::Absent(_) | ChunkFault::Damaged(_) => {}
    }
}

async fn client_cluster_settings(this: &Client) -> Result<wire::ClusterSettings, ClientError> {
    Client::cluster_settings(this).await
}

async fn client_change_cluster_settings(
    this: &Client,
    change: wire::ClusterSettings,
) -> Result<wire::ClusterSettings, ClientError> {
    Client::change_cluster_settings(this, change).await
}

async fn client_default_layout(this: &Client) -> Result<Layout, ClientError> {
    Client::default_layout(this).await
}

async fn client_is_write_once(this: &Client) -> Result<bool, ClientError> {
    Client::is_write_once(this).await
}

async fn client_status(this: &Client) -> Result<wire::GetStatusResponse, ClientError> {
    Client::status(this).await
}

async fn client_heal_status(this: &Client) -> Result<wire::GetHealStatusResponse, ClientError> {
    Client::heal_status(this).await
}

async fn client_start_healing(this: &Client) -> Result<wire::StartHealingResponse, ClientError> {
    Client::start_healing(this).await
}

async fn client_scrub_status(this: &Client) -> Result<wire::GetScrubStatusResponse, ClientError> {
    Client::scrub_status(this).await
}

async fn client_start_scrubs(
    this: &Client,
    nodes: Vec<String>,
    bytes_per_second: u64,
) -> Result<wire::StartScrubsResponse, ClientError> {
    Client::start_scrubs(this, nodes, bytes_per_second).await
}

async fn client_inspect(this: &Client) -> Result<Inspection, ClientError> {
    Client::inspect(this).await
}

async fn inspection_next(this: &mut Inspection) -> Result<Option<wire::FsckResponse>, ClientError> {
    Inspection::next(this).await
}

async fn client_back_up_masters(this: &Client) -> Result<MasterBackup, ClientError> {
    Client::back_up_masters(this).await
}

async fn master_backup_next(this: &mut MasterBackup) -> Result<Option<wire::SnapshotPiece>, ClientError> {
    MasterBackup::next(this).await
}

async fn client_masters(this: &Client) -> Result<Vec<wire::MasterStatus>, ClientError> {
    Client::masters(this).await
}

async fn client_add_master(this: &Client, address: &str) -> Result<u64, ClientError> {
    Client::add_master(this, address).await
}

async fn client_remove_master(this: &Client, master: u64) -> Result<(), ClientError> {
    Client::remove_master(this, master).await
}

async fn client_transfer_elected(this: &Client, master: u64) -> Result<(), ClientError> {
    Client::transfer_elected(this, master).await
}

async fn client_leader(this: &Client) -> Result<wire::GetLeaderResponse, ClientError> {
    Client::leader(this).await
}

async fn client_nodes(this: &Client) -> Result<Vec<wire::NodeStatus>, ClientError> {
    Client::nodes(this).await
}

async fn client_activity(this: &Client, events: u32) -> Result<wire::GetActivityResponse, ClientError> {
    Client::activity(this, events).await
}

async fn client_node_events(this: &Client, node: NodeId) -> Result<Vec<wire::NodeEvent>, ClientError> {
    Client::node_events(this, node).await
}

async fn client_plan_drain(this: &Client, node: NodeId) -> Result<wire::PlanDrainResponse, ClientError> {
    Client::plan_drain(this, node).await
}

async fn client_set_node_intent(
    this: &Client,
    node: NodeId,
    intent: wire::NodeState,
    maintenance: Duration,
) -> Result<(), ClientError> {
    Client::set_node_intent(this, node, intent, maintenance).await
}

async fn client_plan_removal(this: &Client, node: NodeId) -> Result<wire::PlanRemovalResponse, ClientError> {
    Client::plan_removal(this, node).await
}

async fn client_remove_node(
    this: &Client,
    node: NodeId,
    accept_loss: bool,
) -> Result<wire::RemoveNodeResponse, ClientError> {
    Client::remove_node(this, node, accept_loss).await
}

async fn client_accept_older_state(this: &Client) -> Result<(), ClientError> {
    Client::accept_older_state(this).await
}

async fn client_rebalance(this: &Client) -> Result<wire::GetRebalanceResponse, ClientError> {
    Client::rebalance(this).await
}

async fn client_set_rebalance(this: &Client, stopped: bool) -> Result<(), ClientError> {
    Client::set_rebalance(this, stopped).await
}

async fn client_orphans(
    this: &Client,
    start_after: Option<SegmentId>,
) -> Result<(Vec<wire::Orphan>, Option<SegmentId>), ClientError> {
    Client::orphans(this, start_after).await
}

async fn client_adopt_orphan(this: &Client, segment: SegmentId) -> Result<String, ClientError> {
    Client::adopt_orphan(this, segment).await
}

fn client_error_variants(value: &ClientError) {
    match value {
        ClientError::Unreachable { what: _, masters: _, why: _ }
        | ClientError::Unavailable { what: _, why: _ }
        | ClientError::OutcomeUnknown { what: _, why: _ }
        | ClientError::KeyExists { key: _ }
        | ClientError::KeyNotFound { key: _ }
        | ClientError::KeyChanged { key: _ }
        | ClientError::InvalidKey { why: _ }
        | ClientError::ValueTooLong { key: _, limit: _ }
        | ClientError::BlobNotFound { blob: _ }
        | ClientError::TooFewNodes { needed: _, serving: _, missing: _ }
        | ClientError::NoSpace { why: _ }
        | ClientError::TargetsLost { segment: _, layout: _, failures: _ }
        | ClientError::TooFewChunks { segment: _, row: _, found: _, needed: _, failures: _ }
        | ClientError::Corrupt { blob: _, why: _ }
        | ClientError::SessionLost { session: _ }
        | ClientError::InvalidLayout { why: _ }
        | ClientError::AccessDenied { what: _, why: _ }
        | ClientError::NotAuthenticated { what: _, why: _ }
        | ClientError::InvalidRequest { why: _ }
        | ClientError::NodeRefused { why: _ }
        | ClientError::Refused { what: _, why: _ }
        | ClientError::Protocol { peer: _, why: _ } => {}
    }
}

async fn client_entry(this: &Client, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
    Client::entry(this, key).await
}

fn client_known_entry(this: &Client, key: &Key) -> Option<KeyEntry> {
    Client::known_entry(this, key)
}

async fn client_list(
    this: &Client,
    pattern: &str,
    start_after: Option<&Key>,
    limit: u32,
) -> Result<ListPage, ClientError> {
    Client::list(this, pattern, start_after, limit).await
}

async fn client_delete(this: &Client, key: &Key, precondition: Precondition) -> Result<(), ClientError> {
    Client::delete(this, key, precondition).await
}

async fn client_rename(this: &Client, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
    Client::rename(this, from, to, no_replace).await
}

async fn client_set_attributes(
    this: &Client,
    key: &Key,
    blob: BlobId,
    attributes: Attributes,
) -> Result<KeyEntry, ClientError> {
    Client::set_attributes(this, key, blob, attributes).await
}

fn list_page_fields(value: ListPage) {
    let ListPage { keys: _, continue_after: _ } = value;
}

fn client_watch(this: &Client, pattern: &str) -> KeyWatch {
    Client::watch(this, pattern)
}

fn client_made_change(this: &Client, index: u64) -> bool {
    Client::made_change(this, index)
}

async fn key_watch_next(this: &mut KeyWatch) -> Result<WatchEvent, ClientError> {
    KeyWatch::next(this).await
}

fn watch_event_variants(value: &WatchEvent) {
    match value {
        WatchEvent::Begun { applied_index: _ }
        | WatchEvent::Changes { changes: _, applied_index: _ }
        | WatchEvent::HistoryLost { applied_index: _ }
        | WatchEvent::CutOff => {}
    }
}

fn name_change_keys(this: &NameChange) -> impl Iterator<Item = &Key> {
    NameChange::keys(this)
}

fn name_change_with_keys<E>(this: &NameChange, other: impl Fn(&Key) -> Result<Key, E>) -> Result<NameChange, E> {
    NameChange::with_keys(this, other)
}

async fn client_owns(this: &Client, keys: &[&Key]) -> bool {
    Client::owns(this, keys).await
}

async fn client_change_names(this: &Client, changes: &[NameChange]) -> Vec<Result<(), ClientError>> {
    Client::change_names(this, changes).await
}

fn name_change_fields(value: NameChange) {
    let NameChange { kind: _, file: _, serial: _ } = value;
}

fn name_change_kind_variants(value: &NameChangeKind) {
    match value {
        NameChangeKind::Delete(_) | NameChangeKind::Rename(_, _) | NameChangeKind::Attributes(_, _) => {}
    }
}

async fn client_get_value(this: &Client, key: &Key) -> Result<Option<Bytes>, ClientError> {
    Client::get_value(this, key).await
}

async fn client_put_value(this: &Client, key: &Key, value: Bytes) -> Result<(), ClientError> {
    Client::put_value(this, key, value).await
}

async fn client_append_value(this: &Client, key: &Key, suffix: Bytes) -> Result<(), ClientError> {
    Client::append_value(this, key, suffix).await
}

fn client_options_new(masters: Vec<String>, purpose: impl Into<String>) -> ClientOptions {
    ClientOptions::new(masters, purpose)
}

fn client_options_fields(value: ClientOptions) {
    let ClientOptions {
        masters: _,
        connector: _,
        protection: _,
        purpose: _,
        deadline: _,
        unanswered_limit: _,
        unanswered_overview_limit: _,
        layout: _,
        kept_contents_bytes: _,
        locality: _,
        write_memory_bytes: _,
        read_memory_bytes: _,
        cache_bytes: _,
        bandwidth: _,
    } = value;
}

fn client_reader(this: &Client, blob: Arc<FoundBlob>) -> BlobReader {
    Client::reader(this, blob)
}

fn blob_reader_size_bytes(this: &BlobReader) -> u64 {
    BlobReader::size_bytes(this)
}

async fn blob_reader_read(this: &BlobReader, offset: u64, length: usize) -> Result<Bytes, ClientError> {
    BlobReader::read(this, offset, length).await
}

fn blob_reader_verified_rows(this: &BlobReader) -> VerifiedRows<'_> {
    BlobReader::verified_rows(this)
}

async fn verified_rows_next(this: &mut VerifiedRows<'_>) -> Result<Option<Bytes>, ClientError> {
    VerifiedRows::next(this).await
}

fn chunk_state_can_be_read(this: ChunkState) -> bool {
    ChunkState::can_be_read(this)
}

fn chunk_state_name(this: ChunkState) -> &'static str {
    ChunkState::name(this)
}

fn chunk_state_variants(value: &ChunkState) {
    match value {
        ChunkState::Ok
        | ChunkState::Empty
        | ChunkState::Suspect
        | ChunkState::Down
        | ChunkState::Lost
        | ChunkState::Missing => {}
    }
}

fn found_blob_entry(this: &FoundBlob) -> &KeyEntry {
    FoundBlob::entry(this)
}

fn found_blob_blob(this: &FoundBlob) -> &Blob {
    FoundBlob::blob(this)
}

fn found_blob_layout(this: &FoundBlob) -> Option<&Layout> {
    FoundBlob::layout(this)
}

fn found_blob_segments(this: &FoundBlob) -> &[Segment] {
    FoundBlob::segments(this)
}

fn found_blob_node(this: &FoundBlob, id: NodeId) -> Option<&Node> {
    FoundBlob::node(this, id)
}

fn found_blob_chunk_state(this: &FoundBlob, chunk: &Chunk) -> ChunkState {
    FoundBlob::chunk_state(this, chunk)
}

fn found_blob_is_readable(this: &FoundBlob) -> bool {
    FoundBlob::is_readable(this)
}

async fn client_look_up(this: &Client, key: &Key) -> Result<Option<FoundBlob>, ClientError> {
    Client::look_up(this, key).await
}

async fn client_open(options: ClientOptions) -> Result<Client, ClientError> {
    Client::open(options).await
}

async fn client_connect(options: ClientOptions) -> Result<Client, ClientError> {
    Client::connect(options).await
}

async fn client_close(this: Client) {
    Client::close(this).await;
}

async fn client_commit(this: &Client, commit: BlobCommit) -> Result<KeyEntry, ClientError> {
    Client::commit(this, commit).await
}

async fn client_commit_file(this: &Client, commit: BlobCommit, file: FileChange) -> Result<KeyEntry, ClientError> {
    Client::commit_file(this, commit, file).await
}

async fn client_commit_after(
    this: &Client,
    changes: &[NameChange],
    commit: BlobCommit,
    file: FileChange,
) -> Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError> {
    Client::commit_after(this, changes, commit, file).await
}

async fn client_discard(this: &Client, sealed: &Segment) {
    Client::discard(this, sealed).await;
}

fn file_change_fields(value: FileChange) {
    let FileChange { number: _, appends: _, source: _ } = value;
}

fn blob_commit_fields(value: BlobCommit) {
    let BlobCommit {
        key: _,
        precondition: _,
        blob: _,
        extents: _,
        sealed: _,
        size_bytes: _,
        digest: _,
        attributes: _,
        writer_killed_by_signal: _,
    } = value;
}

fn client_writer(this: &Client, key: Key, precondition: Precondition, layout: Option<Layout>) -> BlobWriter {
    Client::writer(this, key, precondition, layout)
}

async fn blob_writer_write(this: &mut BlobWriter, bytes: &[u8]) -> Result<(), ClientError> {
    BlobWriter::write(this, bytes).await
}

fn blob_writer_size_bytes(this: &BlobWriter) -> u64 {
    BlobWriter::size_bytes(this)
}

async fn blob_writer_commit(this: BlobWriter, attributes: Attributes) -> Result<KeyEntry, ClientError> {
    BlobWriter::commit(this, attributes).await
}

async fn blob_writer_abort(this: BlobWriter) {
    BlobWriter::abort(this).await;
}

fn segment_writer_layout(this: &SegmentWriter) -> &Layout {
    SegmentWriter::layout(this)
}

fn segment_writer_segment(this: &SegmentWriter) -> SegmentId {
    SegmentWriter::segment(this)
}

fn segment_writer_new_file(this: &SegmentWriter) -> u64 {
    SegmentWriter::new_file(this)
}

fn segment_writer_transaction(this: &SegmentWriter) -> TransactionId {
    SegmentWriter::transaction(this)
}

async fn segment_writer_write_row(this: &mut SegmentWriter, row: u64, data: Bytes) -> Result<(), ClientError> {
    SegmentWriter::write_row(this, row, data).await
}

async fn segment_writer_read_row(this: &mut SegmentWriter, row: u64, row_length: usize) -> Result<Bytes, ClientError> {
    SegmentWriter::read_row(this, row, row_length).await
}

async fn segment_writer_seal(this: SegmentWriter) -> Result<Segment, ClientError> {
    SegmentWriter::seal(this).await
}

async fn segment_writer_seal_for(this: SegmentWriter, commit: &BlobCommit) -> Result<Segment, ClientError> {
    SegmentWriter::seal_for(this, commit).await
}

async fn segment_writer_abort(this: SegmentWriter) {
    SegmentWriter::abort(this).await;
}

async fn client_begin(
    this: &Client,
    key: &Key,
    precondition: Precondition,
    layout: Option<Layout>,
) -> Result<SegmentWriter, ClientError> {
    Client::begin(this, key, precondition, layout).await
}

fn mount_options_fields(value: MountOptions) {
    let MountOptions {
        allow_other: _,
        shows_extended_attributes: _,
        deadline: _,
        read_only: _,
        refuses_programs: _,
        source: _,
        shown: _,
        files: _,
    } = value;
}
