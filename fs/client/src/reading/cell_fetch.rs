use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use cairn_codec::{Coder, Layout};
use cairn_proto::ids::SegmentId;
use cairn_proto::records::Node;
use cairn_proto::transport::stalled;
use cairn_proto::wire::Label;
use cairn_proto::wire::get_chunk_request::Version;
use cairn_proto::{Backoff, Refusal};
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::cell_request::{CellEvent, CellRequest};
use super::found_blob::{FoundBlob, RowPlace};
use super::row_gather::{ChunkHealth, GatherStep, RowGather};
use crate::cache::{Admission, CellAddress, CellKey, SlotFiller};
use crate::connection::Connection;
use crate::error::ClientError;
use crate::node_connections::{ChunkFailure, ExpectedCell, FailedNodes, chunk_request};

/// Slots that a fetch must fill, by blob row.
pub(crate) type Wanted = BTreeMap<u64, Vec<SlotFiller>>;

/// Future that resolves to a request and its next event.
type Pending = BoxFuture<'static, (CellRequest, Option<CellEvent>)>;

/// Fetches data cells of one blob from their nodes, and decodes unavailable cells from the rest of their rows. All
/// requests run in one task, so an arriving cell wakes no other task.
pub(crate) struct CellFetch {
    connection: Arc<Connection>,
    view: Arc<BlobView>,
    found: Arc<FoundBlob>,
    layout: Layout,
    coder: Coder,
    rows: BTreeMap<u64, RowFetch>,
    /// Rows whose state has changed since the last step.
    due: BTreeSet<u64>,
    /// Rows that currently have too few reachable cells, with the number of cells found.
    stuck: BTreeMap<u64, usize>,
    /// Deadline of the waiting read; `None` for read-ahead, which is not retried.
    deadline: Option<Instant>,
    admission: Admission,
    requests: FuturesUnordered<Pending>,
    refreshed: bool,
    /// Whether a background lookup of the chunk locations has been started.
    is_refreshing: bool,
    /// Chunks that were already retried with a new token.
    renewed: BTreeSet<(usize, usize)>,
    /// Set if the client has lost the right to read the blob.
    denied: Option<ClientError>,
    failures: BTreeMap<(usize, usize), String>,
}

struct RowFetch {
    place: RowPlace,
    gather: RowGather,
    fillers: Vec<SlotFiller>,
    /// Size of the buffer that each received cell keeps alive.
    pinned_bytes: BTreeMap<usize, usize>,
}

impl CellFetch {
    /// Creates a fetch. No request is sent before [`CellFetch::run`].
    pub(crate) fn new(
        connection: Arc<Connection>,
        view: Arc<BlobView>,
        layout: Layout,
        wanted: Wanted,
        deadline: Option<Instant>,
        admission: Admission,
    ) -> Self {
        let found = view.current();
        let due = wanted.keys().copied().collect();
        let row = |(row, fillers)| (row, RowFetch::new(&found, layout, row, fillers));
        let rows = wanted.into_iter().map(row).collect();
        let coder = connection.coder(layout);
        let (stuck, failures, requests) = (BTreeMap::new(), BTreeMap::new(), FuturesUnordered::new());
        Self {
            connection,
            view,
            found,
            layout,
            coder,
            rows,
            due,
            stuck,
            deadline,
            admission,
            requests,
            refreshed: false,
            is_refreshing: false,
            renewed: BTreeSet::new(),
            denied: None,
            failures,
        }
    }

    /// Runs until every slot is filled or has failed. If cancelled, the remaining slots stay empty.
    pub(crate) async fn run(mut self) {
        self.fill_from_disk().await;
        let mut backoff = Backoff::for_request();
        loop {
            self.step();
            if self.rows.is_empty() {
                return;
            }
            if self.denied.is_some() {
                return self.give_up();
            }
            if self.stuck.len() == self.rows.len() {
                let Some(deadline) = self.deadline else { return self.give_up() };
                if !backoff.wait(deadline).await {
                    return self.give_up();
                }
                self.retry_all();
                continue;
            }
            // Every waiting row has a request in flight.
            let Some((mut request, event)) = self.next_event().await else {
                self.record_silent_nodes();
                return self.give_up();
            };
            if let Some(event) = event {
                self.handle(event).await;
                while let Some(event) = request.next_buffered() {
                    self.handle(event).await;
                }
                self.requests.push(pending(request));
            }
        }
    }

    /// Fills the slots whose cells are in the disk cache, and leaves the others to be fetched.
    async fn fill_from_disk(&mut self) {
        let Some(disk) = self.connection.disk_cache.get() else { return };
        let (mut slots, mut addresses) = (Vec::new(), Vec::new());
        for (number, row) in std::mem::take(&mut self.rows) {
            for filler in row.fillers {
                addresses.push(self.disk_address(&row.place, usize::from(filler.key().chunk)));
                slots.push((number, filler));
            }
        }
        let payloads = disk.read(&addresses).await;
        let mut missing = Wanted::new();
        for ((number, filler), payload) in slots.into_iter().zip(payloads) {
            if let Some(payload) = payload {
                self.connection.cache.insert(filler.key(), &payload, payload.len(), self.admission);
                filler.fill(payload);
            } else {
                missing.entry(number).or_default().push(filler);
            }
        }
        for (number, fillers) in missing {
            self.rows.insert(number, RowFetch::new(&self.found, self.layout, number, fillers));
        }
        if !self.rows.is_empty() {
            disk.throttle().await;
        }
    }

    fn disk_address(&self, place: &RowPlace, chunk: usize) -> CellAddress {
        CellAddress::new(&self.found.segments()[place.segment], &self.layout, place.row, chunk)
    }

    /// Waits for the next event of a request. After the deadline it waits only while nodes make progress: on a slow
    /// link the cells queue behind other transfers. The failure detector ends requests to a node that makes none.
    async fn next_event(&mut self) -> Option<(CellRequest, Option<CellEvent>)> {
        let Some(deadline) = self.deadline else { return self.requests.next().await };
        let connection = &self.connection;
        let overdue = async {
            sleep_until(deadline).await;
            stalled(connection.options.deadline, || connection.nodes.last_progress()).await;
        };
        tokio::select! {
            biased;
            next = self.requests.next() => next,
            () = overdue => None,
        }
    }

    /// Records the nodes whose cells are still late as unreachable, so that a read for a write waits for them instead
    /// of assuming damage. The failure detector can need longer than the deadline, unless other nodes respond.
    fn record_silent_nodes(&self) {
        for row in self.rows.values() {
            for node in row.gather.late_chunks().filter_map(|chunk| self.found.chunk_node(row.place.segment, chunk)) {
                avoid_node(&self.connection, &self.connection.nodes.unreachable, node);
            }
        }
    }

    /// Advances each changed row: finishes it, requests more cells, or marks it as stuck.
    fn step(&mut self) {
        let mut requests: BTreeMap<(usize, usize), Vec<u64>> = BTreeMap::new();
        for number in std::mem::take(&mut self.due) {
            let Some(row) = self.rows.get_mut(&number) else { continue };
            let segment = row.place.segment;
            let (found, connection) = (&self.found, &self.connection);
            match row.gather.step(|chunk| health(connection, found, segment, chunk)) {
                GatherStep::Finish => self.finish(number),
                GatherStep::Request(chunks) => {
                    for chunk in chunks {
                        requests.entry((segment, chunk)).or_default().push(number);
                    }
                }
                GatherStep::Wait => {}
                GatherStep::TooFew { found } => {
                    self.stuck.insert(number, found);
                }
            }
        }
        for ((segment, chunk), rows) in requests {
            self.request_cells(segment, chunk, rows);
        }
    }

    fn finish(&mut self, number: u64) {
        let Some(mut row) = self.rows.remove(&number) else { return };
        self.stuck.remove(&number);
        // Otherwise each unavailable cell of the row would fetch the same N cells again.
        row.gather.want_decodable_cells();
        let cells: BTreeMap<usize, Bytes> = row.gather.finish(&self.coder).into_iter().collect();
        let segment = self.found.segments()[row.place.segment].id;
        for (&chunk, payload) in &cells {
            let index = u8::try_from(chunk).expect("a layout has at most 255 chunks");
            let key = CellKey { segment, row: row.place.row, chunk: index };
            let pinned_bytes = row.pinned_bytes.get(&chunk).copied().unwrap_or(payload.len());
            self.connection.cache.insert(key, payload, pinned_bytes, self.admission);
            if let Some(disk) = self.connection.disk_cache.get() {
                disk.insert(self.disk_address(&row.place, chunk), payload);
            }
        }
        for filler in row.fillers {
            // Dropping an unfilled slot makes its waiters fetch the cell again.
            if let Some(payload) = cells.get(&usize::from(filler.key().chunk)) {
                filler.fill(payload.clone());
            }
        }
    }

    /// Requests the cells of `rows` from the node that stores `chunk`.
    fn request_cells(&mut self, segment: usize, chunk: usize, rows: Vec<u64>) {
        let record = &self.found.segments()[segment];
        let connections = self.found.chunk_node(segment, chunk).map(|node| self.connection.nodes.at(&node.address));
        let connections = match connections {
            Some(Ok(connections)) => connections,
            Some(Err(error)) => return self.fail(segment, chunk, &rows, error.to_string()),
            None => return self.fail(segment, chunk, &rows, "the node is not registered".to_owned()),
        };
        let expected = rows.iter().map(|number| {
            let place = &self.rows[number].place;
            ExpectedCell::new(&self.layout, record.id, place.row, place.length, chunk)
        });
        let version = Version::Digest(Bytes::copy_from_slice(&record.chunks[chunk].digest));
        let request = chunk_request(record.id, chunk, version, self.found.token(record.id));
        let expected = expected.collect();
        let request = CellRequest::new(connections, request, chunk, rows, expected);
        self.requests.push(pending(request));
    }

    async fn handle(&mut self, event: CellEvent) {
        // Late cells for rows that have already been decoded are dropped.
        match event {
            CellEvent::Arrived { row, chunk, cell } => {
                if let Some(fetch) = self.rows.get_mut(&row) {
                    self.failures.remove(&(fetch.place.segment, chunk));
                    fetch.pinned_bytes.insert(chunk, cell.pinned_bytes);
                    fetch.gather.arrived(chunk, cell.payload);
                    self.due.insert(row);
                }
            }
            CellEvent::Damaged { row, chunk, why } => {
                if let Some((segment, cell)) = self.identify(row, chunk) {
                    let node = self.found.chunk_node_name(segment, chunk);
                    tracing::warn!(node, cell, why, "damaged cell; decoding it from other chunks");
                    self.fail(segment, chunk, &[row], format!("damaged: {why}"));
                }
            }
            CellEvent::Late { rows, chunk } => self.late(&rows, chunk),
            CellEvent::Broken { rows, chunk, failure } => self.broken(rows, chunk, failure).await,
        }
    }

    fn late(&mut self, rows: &[u64], chunk: usize) {
        let Some(segment) = rows.iter().find_map(|row| Some(self.rows.get(row)?.place.segment)) else { return };
        if let Some(node) = self.found.chunk_node(segment, chunk) {
            avoid_node(&self.connection, &self.connection.nodes.slow, node);
        }
        self.failures.entry((segment, chunk)).or_insert_with(|| "slow response".to_owned());
        for row in rows {
            if let Some(fetch) = self.rows.get_mut(row) {
                fetch.gather.late(chunk);
                self.due.insert(*row);
            }
        }
    }

    async fn broken(&mut self, mut rows: Vec<u64>, chunk: usize, failure: ChunkFailure) {
        rows.retain(|row| self.rows.contains_key(row));
        let Some(first) = rows.first().copied() else { return };
        let segment = self.rows[&first].place.segment;
        if failure.needs_token() && self.renewed.insert((segment, chunk)) {
            self.refresh().await;
            return rows.iter().for_each(|row| self.retry(*row, chunk));
        }
        let node = self.found.chunk_node_name(segment, chunk);
        let id = self.found.segments()[segment].id;
        let (unreachable, holder) = (&self.connection.nodes.unreachable, self.found.chunk_node(segment, chunk));
        if failure.is_node_failure() && holder.is_some_and(|holder| unreachable.contains(&holder.id, Instant::now())) {
            tracing::debug!(node, segment = %id, chunk, %failure, "cannot read cells from a node");
        } else {
            tracing::warn!(node, segment = %id, chunk, %failure, "cannot read cells from a node");
        }
        if let ChunkFailure::Refused(Refusal::CellCorrupt { .. }) = &failure {
            // The error refers only to the next cell; the later ones may be intact.
            let rest = rows.split_off(1);
            for row in rest {
                self.retry(row, chunk);
            }
        }
        self.fail(segment, chunk, &rows, failure.to_string());
        if failure.is_node_failure()
            && let Some(node) = self.found.chunk_node(segment, chunk)
        {
            avoid_node(&self.connection, &self.connection.nodes.unreachable, node);
        } else if failure.is_misplaced() {
            self.misplaced(id, chunk);
        }
    }

    /// Handles a chunk that its node does not have, by looking up its new location in the background. Meanwhile its
    /// cells are decoded from other chunks, because the masters may be unreachable.
    fn misplaced(&mut self, id: SegmentId, chunk: usize) {
        self.connection.nodes.bad_chunks.add((id, chunk), Instant::now());
        if std::mem::replace(&mut self.is_refreshing, true) {
            return;
        }
        let (connection, view, before) =
            (Arc::clone(&self.connection), Arc::clone(&self.view), Arc::clone(&self.found));
        cairn_proto::spawn(async move {
            // If access was revoked, the nodes will report that to the reader.
            let Ok(now) = view.refresh(&connection, &before).await else { return };
            for (old, new) in before.segments().iter().zip(now.segments()) {
                let chunks = old.chunks.iter().zip(&new.chunks).enumerate();
                for (chunk, _) in chunks.filter(|(_, (old, new))| old != new) {
                    connection.nodes.bad_chunks.remove(&(new.id, chunk));
                }
            }
        });
    }

    /// Looks the blob up again, at most once per round.
    async fn refresh(&mut self) {
        if !std::mem::replace(&mut self.refreshed, true) {
            match self.view.refresh(&self.connection, &self.found).await {
                Ok(now) => self.found = now,
                Err(denied) => self.denied = Some(denied),
            }
        }
    }

    fn fail(&mut self, segment: usize, chunk: usize, rows: &[u64], why: String) {
        for row in rows {
            if let Some(fetch) = self.rows.get_mut(row) {
                fetch.gather.failed(chunk);
                self.due.insert(*row);
            }
        }
        self.failures.insert((segment, chunk), why);
    }

    fn retry(&mut self, row: u64, chunk: usize) {
        if let Some(fetch) = self.rows.get_mut(&row) {
            fetch.gather.retry(chunk);
            self.due.insert(row);
        }
    }

    /// Retries every chunk of the remaining rows at its current location. Earlier errors are kept until the chunk
    /// returns a cell, so that they can be reported at the deadline.
    fn retry_all(&mut self) {
        (self.refreshed, self.is_refreshing) = (false, false);
        self.renewed.clear();
        self.found = self.view.current();
        self.stuck.clear();
        for (number, row) in &mut self.rows {
            (0..self.layout.chunks()).for_each(|chunk| row.gather.retry(chunk));
            self.due.insert(*number);
        }
    }

    fn give_up(mut self) {
        for (number, row) in std::mem::take(&mut self.rows) {
            let found = self.stuck.get(&number).copied().unwrap_or_else(|| row.gather.available());
            let error = self.denied.clone().unwrap_or_else(|| self.too_few(&row.place, found));
            row.fillers.into_iter().for_each(|filler| filler.fail(error.clone()));
        }
    }

    fn too_few(&self, place: &RowPlace, found: usize) -> ClientError {
        let describe = |chunk: usize| {
            let name = self.found.chunk_node_name(place.segment, chunk);
            let gone = self.found.chunk_node(place.segment, chunk).is_none().then(|| "not placed".to_owned());
            let why = self.failures.get(&(place.segment, chunk)).cloned().or(gone)?;
            Some(format!("chunk {chunk} on {name} ({why})"))
        };
        let exists = |chunk: &usize| self.layout.cell_length(place.length, *chunk) > 0;
        let failures: Vec<String> = (0..self.layout.chunks()).filter(exists).filter_map(describe).collect();
        ClientError::TooFewChunks {
            segment: self.found.segments()[place.segment].id,
            row: place.row,
            found,
            needed: self.layout.data(),
            failures: failures.join(", "),
        }
    }

    fn identify(&self, row: u64, chunk: usize) -> Option<(usize, String)> {
        let place = &self.rows.get(&row)?.place;
        let segment = &self.found.segments()[place.segment];
        let cell = ExpectedCell::new(&self.layout, segment.id, place.row, place.length, chunk);
        Some((place.segment, cell.id().to_string()))
    }
}

impl RowFetch {
    fn new(found: &FoundBlob, layout: Layout, row: u64, fillers: Vec<SlotFiller>) -> Self {
        let place = found.place(&layout, row);
        let wanted = fillers.iter().map(|filler| usize::from(filler.key().chunk)).collect();
        let gather = RowGather::new(layout, place.length, wanted);
        Self { place, gather, fillers, pinned_bytes: BTreeMap::new() }
    }
}

fn pending(mut request: CellRequest) -> Pending {
    async move {
        let event = request.next().await;
        (request, event)
    }
    .boxed()
}

/// Adds `node` to `failed`, until it responds again.
pub(super) fn avoid_node(connection: &Connection, failed: &FailedNodes, node: &Node) {
    // The boot id of an old lookup must not replace the one that a writer has recorded.
    if !failed.contains(&node.id, Instant::now())
        && let Ok(connections) = connection.nodes.at(&node.address)
    {
        failed.add(node.id, node.boot.to_wire(), connections.until_responsive());
    }
}

pub(super) fn health(connection: &Connection, found: &FoundBlob, segment: usize, chunk: usize) -> ChunkHealth {
    let Some(node) = found.chunk_node(segment, chunk) else { return ChunkHealth::Gone };
    let (nodes, now) = (&connection.nodes, Instant::now());
    let id = found.segments()[segment].id;
    if nodes.unreachable.contains(&node.id, now)
        || nodes.slow.contains(&node.id, now)
        || found.is_slow(node.id)
        || nodes.bad_chunks.contains(&(id, chunk), now)
    {
        return ChunkHealth::RecentlyFailed;
    }
    ChunkHealth::Good { distance: distance(&connection.options.locality, &node.locality) }
}

/// Returns the number of our labels, widest first, from the first one that differs from `theirs`. A client without
/// labels is equally far from every node.
fn distance(ours: &[Label], theirs: &[Label]) -> usize {
    let shared = ours.iter().zip(theirs).take_while(|(our, their)| our == their).count();
    ours.len() - shared
}

/// A reader's metadata for one blob. The contents are immutable, but chunk locations and tokens can be refreshed.
#[derive(Debug)]
pub(crate) struct BlobView {
    current: ArcSwap<FoundBlob>,
    refreshing: tokio::sync::Mutex<()>,
}

impl BlobView {
    pub(crate) fn new(found: Arc<FoundBlob>) -> Self {
        Self { current: ArcSwap::new(found), refreshing: tokio::sync::Mutex::default() }
    }

    pub(crate) fn current(&self) -> Arc<FoundBlob> {
        self.current.load_full()
    }

    /// Fetches current chunk locations and tokens from the master, unless another task has done so since `seen`. If the
    /// lookup fails or is inconsistent, the old metadata is kept, so that an open blob stays readable after its
    /// deletion.
    ///
    /// # Errors
    /// Fails if the client is no longer allowed to read the blob.
    pub(crate) async fn refresh(
        &self,
        connection: &Arc<Connection>,
        seen: &Arc<FoundBlob>,
    ) -> Result<Arc<FoundBlob>, ClientError> {
        let _one_at_a_time = self.refreshing.lock().await;
        let current = self.current();
        if !Arc::ptr_eq(&current, seen) {
            return Ok(current);
        }
        connection.blob_responses.lock().remove(current.blob().id);
        match connection.look_up_by_id(current.stamped_entry()).await {
            Ok(found) if found.blob().extents == current.blob().extents && found.layout() == current.layout() => {
                let found = Arc::new(found);
                self.current.store(Arc::clone(&found));
                Ok(found)
            }
            Err(denied @ (ClientError::AccessDenied { .. } | ClientError::NotAuthenticated { .. })) => Err(denied),
            Ok(_) => {
                tracing::warn!(blob = %current.blob().id, "the masters returned different extents for an immutable blob; keeping the old ones");
                Ok(current)
            }
            Err(error) => {
                tracing::debug!(blob = %current.blob().id, %error, "cannot refresh chunk locations; keeping the old ones");
                Ok(current)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::Label;

    use super::distance;

    fn labels(values: [&str; 3]) -> Vec<Label> {
        let keys = ["region", "datacenter", "rack"];
        keys.into_iter()
            .zip(values)
            .map(|(key, value)| Label { key: key.to_owned(), value: value.to_owned() })
            .collect()
    }

    #[test]
    fn distance_counts_labels_from_the_first_difference() {
        let origin = labels(["eu", "a", "r1"]);
        assert_eq!(distance(&origin, &origin), 0);
        assert_eq!(distance(&origin, &labels(["eu", "a", "r2"])), 1);
        assert_eq!(distance(&origin, &labels(["us", "a", "r1"])), 3);
        assert_eq!(distance(&[], &origin), 0);
        assert_eq!(distance(&origin, &[]), 3);
    }
}
