//! A user of the library at release b327958 (format 1). This file is frozen: if it stops compiling, fix the library.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_fs::client::{
    BlobCommit, BlobReader, BlobWriter, ChunkFault, ChunkState, Client, ClientError, ClientOptions, FoundBlob,
    Inspection, KeyWatch, ListPage, Precondition, SegmentWriter, VerifiedRows, WatchEvent,
};
use cairn_fs::filesystem::{Drained, LostFile};
use cairn_fs::fuse::{Mount, MountError, MountOptions};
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

async fn mount(client: Client, options: MountOptions, path: &Path) -> Result<Drained, MountError> {
    let mount: Mount<Client> = Mount::new(client, options, path).await?;
    let _: (&Path, Vec<LostFile>) = (mount.path(), mount.lost_files());
    mount.ended().await;
    mount.unmount().await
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

async fn client_entry(this: &Client, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
    Client::entry(this, key).await
}

fn client_known_entry(this: &Client, key: &Key) -> Option<KeyEntry> {
    Client::known_entry(this, key)
}

async fn client_look_up(this: &Client, key: &Key) -> Result<Option<FoundBlob>, ClientError> {
    Client::look_up(this, key).await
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

async fn client_leader(this: &Client) -> Result<wire::GetLeaderResponse, ClientError> {
    Client::leader(this).await
}

async fn client_default_layout(this: &Client) -> Result<Layout, ClientError> {
    Client::default_layout(this).await
}

async fn client_is_write_once(this: &Client) -> Result<bool, ClientError> {
    Client::is_write_once(this).await
}

async fn client_begin(
    this: &Client,
    key: &Key,
    precondition: Precondition,
    layout: Option<Layout>,
) -> Result<SegmentWriter, ClientError> {
    Client::begin(this, key, precondition, layout).await
}

async fn client_commit(this: &Client, commit: BlobCommit) -> Result<KeyEntry, ClientError> {
    Client::commit(this, commit).await
}

async fn client_discard(this: &Client, sealed: &Segment) {
    Client::discard(this, sealed).await;
}

fn client_reader(this: &Client, blob: Arc<FoundBlob>) -> BlobReader {
    Client::reader(this, blob)
}

fn client_writer(this: &Client, key: Key, precondition: Precondition, layout: Option<Layout>) -> BlobWriter {
    Client::writer(this, key, precondition, layout)
}

fn list_page_fields(value: ListPage) {
    let ListPage { keys: _, continue_after: _, .. } = value;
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
        ..
    } = value;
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

async fn client_check_chunk(
    this: &Client,
    found: &FoundBlob,
    segment: &Segment,
    chunk: usize,
) -> Result<Result<u64, ChunkFault>, ClientError> {
    Client::check_chunk(this, found, segment, chunk).await
}

fn chunk_fault_variants(value: &ChunkFault) -> bool {
    matches!(value, ChunkFault::Unreachable(_) | ChunkFault::Absent(_) | ChunkFault::Damaged(_))
}

fn chunk_state_can_be_read(this: ChunkState) -> bool {
    ChunkState::can_be_read(this)
}

fn chunk_state_name(this: ChunkState) -> &'static str {
    ChunkState::name(this)
}

fn chunk_state_variants(value: &ChunkState) -> bool {
    matches!(
        value,
        ChunkState::Ok
            | ChunkState::Empty
            | ChunkState::Suspect
            | ChunkState::Down
            | ChunkState::Lost
            | ChunkState::Missing
    )
}

fn client_error_variants(value: &ClientError) -> bool {
    matches!(
        value,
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
            | ClientError::InvalidRequest { why: _ }
            | ClientError::NodeRefused { why: _ }
            | ClientError::Refused { what: _, why: _ }
            | ClientError::Protocol { peer: _, why: _ }
    )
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

async fn client_inspect(this: &Client) -> Result<Inspection, ClientError> {
    Client::inspect(this).await
}

async fn inspection_next(this: &mut Inspection) -> Result<Option<wire::FsckResponse>, ClientError> {
    Inspection::next(this).await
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

fn watch_event_variants(value: &WatchEvent) -> bool {
    matches!(
        value,
        WatchEvent::Begun { applied_index: _ }
            | WatchEvent::Changes { changes: _, applied_index: _ }
            | WatchEvent::HistoryLost { applied_index: _ }
            | WatchEvent::CutOff
    )
}

async fn client_nodes(this: &Client) -> Result<Vec<wire::NodeStatus>, ClientError> {
    Client::nodes(this).await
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

async fn client_rebalance(this: &Client) -> Result<wire::GetRebalanceResponse, ClientError> {
    Client::rebalance(this).await
}

async fn client_set_rebalance(this: &Client, stopped: bool) -> Result<(), ClientError> {
    Client::set_rebalance(this, stopped).await
}

fn client_options_new(masters: Vec<String>, purpose: impl Into<String>) -> ClientOptions {
    ClientOptions::new(masters, purpose)
}

fn client_options_fields(value: ClientOptions) {
    let ClientOptions {
        masters: _,
        connector: _,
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
        ..
    } = value;
}

fn precondition_variants(value: &Precondition) -> bool {
    matches!(value, Precondition::None | Precondition::Absent | Precondition::Blob(_))
}

fn segment_writer_layout(this: &SegmentWriter) -> &Layout {
    SegmentWriter::layout(this)
}

fn segment_writer_segment(this: &SegmentWriter) -> SegmentId {
    SegmentWriter::segment(this)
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

async fn segment_writer_abort(this: SegmentWriter) {
    SegmentWriter::abort(this).await;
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

fn mount_options_fields(value: MountOptions) {
    let MountOptions { allow_other: _, shows_extended_attributes: _, deadline: _, files: _, .. } = value;
}
