//! `cairn fsck --deep`: verifies every chunk of every blob, then reads the whole blob as `cairn get` does.

use std::sync::Arc;

use cairn_proto::records::{Key, Segment};

use super::report::{Problem, Report};
use crate::cli::output::{Failure, Progress};
use crate::client::{ChunkFault, Client, ClientError, FoundBlob};

/// Number of keys per list request.
const KEYS_PER_PAGE: u32 = 1_000;

/// Reads every blob and adds each unreadable or corrupt blob or chunk to `report`.
pub(super) async fn verify_all_blobs(client: &Client, report: &mut Report) -> Result<(), Failure> {
    let mut progress = Progress::new("read", None);
    let mut after: Option<Key> = None;
    loop {
        let page = client.list("", after.as_ref(), KEYS_PER_PAGE).await?;
        for (key, _) in &page.keys {
            for problem in verify_blob(client, key, report, &mut progress).await? {
                report.add(problem);
            }
        }
        match page.continue_after {
            Some(next) => after = Some(next),
            None => return Ok(()),
        }
    }
}

/// Verifies one blob and returns its problems. Returns none if the blob was deleted or replaced during the check.
async fn verify_blob(
    client: &Client,
    key: &Key,
    report: &mut Report,
    progress: &mut Progress,
) -> Result<Vec<Problem>, Failure> {
    let Some(found) = client.look_up(key).await?.map(Arc::new) else { return Ok(Vec::new()) };
    let mut problems = Vec::new();
    // Check the chunks first: reading the blob can trigger a repair, which would hide the damage from the report.
    for segment in found.segments() {
        for chunk in (0..segment.chunks.len()).filter(|chunk| segment.chunks[*chunk].place.is_some()) {
            match client.check_chunk(&found, segment, chunk).await? {
                Ok(_) => {}
                Err(fault) => problems.push(chunk_problem(key, &found, segment, chunk, fault)),
            }
        }
    }
    match read_rows(client, &found, progress).await {
        Ok(()) => report.count_read(found.blob().size_bytes),
        Err(error @ ClientError::Corrupt { .. }) => problems.push(blob_problem("corrupt", key, &found, &error)),
        Err(error @ ClientError::TooFewChunks { .. }) => problems.push(blob_problem("unreadable", key, &found, &error)),
        Err(error) => return Err(error.into()),
    }
    if problems.is_empty() || is_unchanged(client, key, &found).await? { Ok(problems) } else { Ok(Vec::new()) }
}

async fn read_rows(client: &Client, found: &Arc<FoundBlob>, progress: &mut Progress) -> Result<(), ClientError> {
    let reader = client.reader(Arc::clone(found));
    let mut rows = reader.verified_rows();
    loop {
        progress.skip(rows.skip_hole());
        let Some(row) = rows.next().await? else { return Ok(()) };
        progress.advance(row.len());
    }
}

/// Returns whether `key` still refers to the same blob with the same chunk locations.
async fn is_unchanged(client: &Client, key: &Key, found: &FoundBlob) -> Result<bool, ClientError> {
    let now = client.look_up(key).await?;
    Ok(now.is_some_and(|now| now.blob().id == found.blob().id && now.segments() == found.segments()))
}

fn blob_problem(kind: &'static str, key: &Key, found: &FoundBlob, error: &ClientError) -> Problem {
    Problem {
        kind,
        key: Some(key.to_string()),
        blob: Some(found.blob().id.to_string()),
        segment: None,
        chunk: None,
        node: None,
        detail: error.to_string(),
        next_step: if kind == "corrupt" {
            "rewrite the file from its source"
        } else {
            "start the missing nodes; if all are up, run cairn backup restore or cairn rm"
        },
    }
}

fn chunk_problem(key: &Key, found: &FoundBlob, segment: &Segment, chunk: usize, fault: ChunkFault) -> Problem {
    let (kind, detail, next_step) = match fault {
        ChunkFault::Unreachable(why) => ("unreachable", why, "restart the node"),
        ChunkFault::Absent(why) => ("missing", why, "cairn heal status"),
        ChunkFault::Damaged(why) => ("damaged", why, "cairn scrub start"),
    };
    let node = segment.chunks[chunk].place.and_then(|place| found.node(place.node));
    Problem {
        kind,
        key: Some(key.to_string()),
        blob: Some(found.blob().id.to_string()),
        segment: Some(segment.id.to_string()),
        chunk: Some(chunk),
        node: node.map(|node| node.name.clone()),
        detail,
        next_step,
    }
}
