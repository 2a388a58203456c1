//! Checks the usage of quotas, and the space that the cluster holds.

use std::ops::RangeInclusive;

use bytes::Bytes;
use cairn_tests::status::ListedNode;
use cairn_tests::wait;
use serde::Deserialize;
use serde_json::Value;

use super::state::{Model, within};
use super::subject::{DEADLINE, Subject};
use super::versions;

/// A block of zeros. Its size divides every row.
const ZEROS: [u8; 4096] = [0; 4096];
/// The most bytes that a layout of this test stores for one byte of data.
const MAX_EXPANSION: u64 = 2;

/// The accounts of `cairn status`, in bytes.
#[derive(Debug, Deserialize)]
struct Accounts {
    #[serde(rename = "files_bytes")]
    files: u64,
    #[serde(rename = "uploads_bytes")]
    uploads: u64,
    #[serde(rename = "noncurrent_bytes", default)]
    noncurrent: u64,
    #[serde(rename = "snapshots_bytes")]
    snapshots: u64,
    #[serde(rename = "history_bytes")]
    history: u64,
    #[serde(rename = "reclaimable_bytes")]
    reclaimable: u64,
    #[serde(rename = "used_bytes")]
    used: u64,
}

/// Returns the bytes that a quota on `prefix` may count. Zeros may be holes; without them the range has one value.
pub(super) fn usage(model: &Model, prefix: &str) -> RangeInclusive<usize> {
    let (current, noncurrent) = (current_usage(model, prefix), noncurrent_usage(model, prefix));
    current.start() + noncurrent.start()..=current.end() + noncurrent.end()
}

fn noncurrent_usage(model: &Model, prefix: &str) -> RangeInclusive<usize> {
    stored_bytes(&model.noncurrent_files(prefix).into_iter().map(|file| file.bytes).collect::<Vec<_>>())
}

fn current_usage(model: &Model, prefix: &str) -> RangeInclusive<usize> {
    let uploads = model.uploads.iter().filter(|(key, _)| key.starts_with(prefix));
    let parts = uploads.flat_map(|(_, upload)| upload.parts.values().cloned());
    let contents: Vec<Bytes> = within(&model.files, prefix).into_values().map(|file| file.bytes).chain(parts).collect();
    stored_bytes(&contents)
}

fn stored_bytes(contents: &[Bytes]) -> RangeInclusive<usize> {
    let blocks = contents.iter().flat_map(|bytes| bytes.chunks(ZEROS.len()));
    blocks.filter(|block| !ZEROS.starts_with(block)).map(<[u8]>::len).sum()..=contents.iter().map(Bytes::len).sum()
}

pub(super) fn check_quotas(subject: &mut Subject, model: &Model) {
    let listed: Value = subject.run(&["quota", "list", "--json"]).json();
    let quotas = listed["quotas"].as_array().unwrap();
    assert!(quotas.iter().map(|quota| &quota["prefix"]).eq(&model.quotas), "wrong quotas: {listed}");
    for (quota, prefix) in quotas.iter().zip(&model.quotas) {
        let noncurrent =
            model.noncurrent_files(prefix).len() + versions::noncurrent_directories(subject, model, prefix);
        let (bytes, keys) = (usage(model, prefix), within(&model.files, prefix).len() + noncurrent);
        if !bytes.contains(&usize::deserialize(&quota["used_bytes"]).unwrap()) || quota["used_keys"] != keys {
            subject
                .report("a quota counts each version and part once", format!("{quota}, not {bytes:?} and {keys} keys"));
        }
    }
}

/// Waits until the cluster holds at most twice the data in use, and `cairn status` accounts for all of it.
pub(super) fn check_at_rest(subject: &mut Subject, model: &Model) {
    if let Err(detail) = eventually(|| check_chunks(subject, model)) {
        subject.report("the nodes hold at most twice the data in use", detail);
    }
    let has_accounts = status(subject)["space"].is_object();
    let outcome = if has_accounts { eventually(|| check_accounts(subject, model)) } else { Err("no accounts".into()) };
    if let Err(detail) = outcome {
        subject.report("the status accounts for the space", detail);
    }
}

fn eventually(check: impl Fn() -> Result<(), String>) -> Result<(), String> {
    wait::within(DEADLINE, || check().ok()).map_or_else(&check, Ok)
}

fn status(subject: &Subject) -> Value {
    subject.run(&["status", "--json"]).json()
}

fn nodes(subject: &Subject) -> Vec<ListedNode> {
    subject.run(&["node", "list", "--json"]).json()
}

/// Returns a lower bound of the data in the chunks on `nodes`.
fn held_bytes(nodes: &[ListedNode]) -> u64 {
    nodes.iter().map(|node| node.chunk_bytes).sum::<u64>() / MAX_EXPANSION
}

/// Also checks that the nodes store no chunks beside the recorded ones, and thus none if no data is in use.
fn check_chunks(subject: &Subject, model: &Model) -> Result<(), String> {
    let nodes = nodes(subject);
    let (held, limit) = (held_bytes(&nodes), 2 * model.referenced_bytes() as u64);
    let has_only_recorded = nodes.iter().all(|node| node.stored_chunks <= if limit == 0 { 0 } else { node.chunks });
    if held <= limit && has_only_recorded { Ok(()) } else { Err(format!("{held} bytes of at most {limit}: {nodes:?}")) }
}

fn check_accounts(subject: &Subject, model: &Model) -> Result<(), String> {
    let status = status(subject);
    let space = Accounts::deserialize(&status["space"]).map_err(|error| error.to_string())?;
    let in_use = space.files + space.uploads + space.noncurrent + space.snapshots + space.history;
    let largest_file = model.files.keys().filter(|key| !key.ends_with('/') && !model.uploads.contains_key(*key));
    let largest_file = largest_file.map(|key| *current_usage(model, key).start()).max().unwrap_or(0);
    let rules = [
        ("the counts are current", status["counts_age_s"].is_null()),
        ("no job fails", status["failing_jobs"][0].is_null()),
        ("the accounts add up", space.used == in_use + space.reclaimable),
        ("all chunks are counted", space.used >= held_bytes(&nodes(subject))),
        ("at most half is reclaimable", space.reclaimable <= in_use),
        ("only referenced data is in use", in_use <= model.referenced_bytes() as u64),
        ("the files are counted", space.files >= largest_file as u64),
        ("only current data counts as current", space.files + space.uploads <= *current_usage(model, "").end() as u64),
        ("only noncurrent versions count as such", space.noncurrent <= *noncurrent_usage(model, "").end() as u64),
        ("only open uploads are counted", space.uploads == 0 || !model.uploads.is_empty()),
        ("only existing snapshots are counted", space.snapshots == 0 || model.snapshots().count() > 0),
        ("a history that is off is empty", space.history == 0 || model.has_history),
    ];
    let violated = rules.iter().find(|(_, holds)| !holds);
    violated.map_or(Ok(()), |(rule, _)| Err(format!("expected that {rule}: {space:?}, {}", status["failing_jobs"])))
}
