//! Writes the records of simulated files into the state of a stopped master. Commits would take hours.
//!
//! The totals and indexes have the format of `master/src/state/totals`. The step `fsck` verifies them.

use std::error::Error;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_master::keys;
use cairn_master::store::RECORD_FORMAT;
use cairn_proto::records::wire_layout;
use cairn_proto::wire;
use prost::Message;
use rocksdb::{DB, IngestExternalFileOptions, IteratorMode, Options, SstFileWriter};

use crate::simulated_files::{TRANSACTION, chunk_on, digest, scramble, segment_id, size_bytes, stored_chunks};
use crate::simulated_node::SimulatedNode;

/// The format and size of a master's tables.
const TABLE_OPTIONS: &str = "create_if_missing=true;disable_auto_compactions=true;block_based_table_factory={\
    filter_policy=bloomfilter:10;index_type=kTwoLevelIndexSearch;partition_filters=true}";
const TABLE_BYTES: u64 = 64 << 20;
/// A serial above those that the empty cluster has used.
const BASE_SERIAL: u64 = 1 << 20;
const CREATED_AT_MS: u64 = 1_790_000_000_000;

type Record = (Vec<u8>, Vec<u8>);

#[derive(Clone, PartialEq, Eq, Message)]
struct Totals {
    #[prost(message, repeated, tag = "1")]
    amounts: Vec<Amount>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Amount {
    #[prost(int32, tag = "1")]
    counter: i32,
    #[prost(bytes = "vec", tag = "2")]
    subject: Vec<u8>,
    #[prost(sint64, tag = "3")]
    count: i64,
    #[prost(sint64, tag = "4")]
    bytes: i64,
}

#[derive(Clone, Copy)]
enum Counter {
    Keys = 0,
    Segments = 1,
    Chunks = 7,
    Spreads = 8,
    Blobs = 9,
    Accounts = 10,
}

/// Adds `files` files to the empty cluster whose state is in `dir`, and their chunks to `nodes`.
pub(super) fn generate(dir: &Path, files: u64, layout: Layout, nodes: &[SimulatedNode]) -> Result<(), Box<dyn Error>> {
    let options = Options::default().get_options_from_string(TABLE_OPTIONS)?;
    // In an empty database, the tables go to the lowest level, where old records are.
    let existing = DB::open(&options, dir)?.iterator(IteratorMode::Start).collect::<Result<Vec<_>, _>>()?;
    fs::remove_dir_all(dir)?;
    let db = DB::open(&options, dir)?;
    // Each chunk is on its own host, so a segment can lose as many hosts as it has code chunks.
    let code = u8::try_from(layout.code())?;
    let spread = [u8::try_from(layout.chunks())?, code, code, u8::MAX];
    ingest(&db, &options, (1..=files).map(blob))?;
    ingest(&db, &options, (1..=files).map(file_index))?;
    ingest(&db, &options, (1..=files).map(entry))?;
    ingest(&db, &options, (1..=files).map(|file| segment(file, layout, nodes)))?;
    ingest(&db, &options, (1..=files).map(|file| index(b"index/b", &segment_id(file), &blob_id(file))))?;
    ingest(&db, &options, (1..=files).map(|file| index(b"index/s", &spread, &segment_id(file))))?;
    let bytes: u64 = (1..=files).map(size_bytes).sum();
    let mut amounts = vec![
        amount(Counter::Keys, &[], files, 0),
        amount(Counter::Segments, &[], files, bytes),
        amount(Counter::Spreads, &spread, files, 0),
        amount(Counter::Blobs, &[code], files, bytes),
        amount(Counter::Accounts, &[0], 0, bytes),
    ];
    for node in nodes {
        let (place, held) = ([&node.info.id[..], &node.info.incarnation[..]].concat(), node.inventory.0.lock());
        ingest(&db, &options, held.keys().map(|file| index(b"index/n", &place, &segment_id(*file))))?;
        amounts.push(amount(Counter::Chunks, &place, held.len() as u64, held.keys().copied().map(size_bytes).sum()));
    }
    existing.into_iter().try_for_each(|(key, value)| db.put(key, value))?;
    // As after a restore, the state must be ahead of the log. New masters then get a snapshot, which has the files.
    let mut position = wire::SnapshotMeta::decode(db.get(b"m")?.unwrap_or_default().as_slice())?;
    position.last_log_id.as_mut().ok_or("the state has no log position")?.index += 1 << 20;
    db.put(b"m", position.encode_to_vec())?;
    // With this position and no results for single nodes, the daily orphan sweep counts as done.
    db.delete(record(b"swept-nodes", b"", b"").0)?;
    let swept = message(keys::ORPHAN_SWEEP, b"", &vec![u8::MAX; 16]);
    let totals = message(b"totals", b"", &Totals { amounts });
    for (key, value) in [swept, totals, message(keys::SERIAL, b"", &(BASE_SERIAL + files + 1))] {
        db.put(key, value)?;
    }
    Ok(db.flush()?)
}

/// Adds sorted records to the database as new tables.
fn ingest(db: &DB, options: &Options, records: impl Iterator<Item = Record>) -> Result<(), rocksdb::Error> {
    let (path, mut moving) = (db.path().join("generated"), IngestExternalFileOptions::default());
    moving.set_move_files(true);
    let mut records = records.peekable();
    while records.peek().is_some() {
        let mut table = SstFileWriter::create(options);
        table.open(&path)?;
        while let Some((key, value)) = records.next_if(|_| table.file_size() < TABLE_BYTES) {
            table.put(key, value)?;
        }
        table.finish()?;
        db.ingest_external_file_opts(&moving, vec![&path])?;
    }
    Ok(())
}

fn amount(counter: Counter, subject: &[u8], count: u64, bytes: u64) -> Amount {
    Amount {
        counter: counter as i32,
        subject: subject.to_vec(),
        count: count.cast_signed(),
        bytes: bytes.cast_signed(),
    }
}

fn index(prefix: &[u8], subject: &[u8], id: &[u8]) -> Record {
    record(prefix, &[subject, id].concat(), b"")
}

fn record(prefix: &[u8], name: &[u8], value: &[u8]) -> Record {
    ([b"d", prefix, name].concat(), [&1_u64.to_be_bytes(), value].concat())
}

fn message(prefix: &[u8], name: &[u8], message: &impl Message) -> Record {
    let (key, mut value) = record(prefix, name, &[RECORD_FORMAT]);
    value.extend(message.encode_to_vec());
    (key, value)
}

fn key(file: u64) -> String {
    format!("key-{file:010}")
}

fn blob_id(file: u64) -> Bytes {
    [file, scramble(file, 2)].map(u64::to_be_bytes).concat().into()
}

fn blob(file: u64) -> Record {
    let blob = wire::Blob {
        id: blob_id(file),
        serial: BASE_SERIAL + file,
        key: key(file),
        size_bytes: size_bytes(file),
        extents: vec![wire::Extent {
            segment: segment_id(file),
            first_row: 0,
            rows: 1,
            length_bytes: size_bytes(file),
        }],
        digest: digest(file, u8::MAX),
        state: wire::BlobState::Live.into(),
        created_at_ms: CREATED_AT_MS + file,
        session: TRANSACTION.session,
        file: BASE_SERIAL + file,
        ..wire::Blob::default()
    };
    message(keys::BLOBS, &blob.id, &blob)
}

fn file_index(file: u64) -> Record {
    record(b"file/", &(BASE_SERIAL + file).to_be_bytes(), key(file).as_bytes())
}

fn entry(file: u64) -> Record {
    let entry = wire::KeyEntry {
        blob: blob_id(file),
        serial: BASE_SERIAL + file,
        size_bytes: size_bytes(file),
        attributes: Some(wire::Attributes { mode: 0o644, ..wire::Attributes::default() }),
        file: BASE_SERIAL + file,
        grown_since: BASE_SERIAL + file,
        ..wire::KeyEntry::default()
    };
    message(keys::KEYS, key(file).as_bytes(), &entry)
}

/// Places a file's chunks at equal distances among the nodes, and returns its segment.
fn segment(file: u64, layout: Layout, nodes: &[SimulatedNode]) -> Record {
    let [first, distance] = [file, scramble(file, 3) >> 32].map(|number| usize::try_from(number).expect("32 bits"));
    let distance = 1 + distance % (nodes.len() / layout.chunks());
    let mut chunks = vec![wire::Chunk::default(); layout.chunks()];
    for (step, chunk) in stored_chunks(layout).enumerate() {
        let node = &nodes[(first + step * distance) % nodes.len()];
        node.inventory.0.lock().insert(file, chunk);
        chunks[usize::from(chunk)] = chunk_on(&node.info, file, chunk);
    }
    let segment = wire::Segment {
        id: segment_id(file),
        layout: Some(wire_layout(&layout)),
        length_bytes: size_bytes(file),
        chunks,
        uses: 1,
        version: 1,
        transaction: Some(TRANSACTION),
        ..wire::Segment::default()
    };
    message(keys::SEGMENTS, &segment.id, &segment)
}
