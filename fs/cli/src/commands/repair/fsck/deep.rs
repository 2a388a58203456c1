//! `cairn fsck --deep`: verifies every chunk of every blob, then reads the whole blob as `cairn get` does.
//! Of former and noncurrent versions it verifies the chunks, each once per key, because versions may share most of
//! their data.

use std::collections::HashSet;
use std::sync::Arc;

use cairn_client::{
    ChunkFault, Client, ClientError, FormerKeys, FoundBlob, HistoryError, ListedVersion, Point, VersionLookup,
};
use cairn_proto::records::{Key, Segment, UploadKey, prefix_pattern};
use cairn_proto::wire::VersionEnd;
use cairn_report::Failure;
use cairn_undo::object_versions::VersionsOf;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::report::{Problem, Report};
use crate::output::Progress;

/// Number of keys per list request.
const KEYS_PER_PAGE: u32 = 1_000;
/// Number of files that are verified concurrently. It hides the round trips of small files, and stays gentle on disks.
const CONCURRENT_FILES: usize = 4;

/// Reads every blob and adds each unreadable or corrupt blob or chunk to `report`.
pub(super) async fn verify_all_blobs(client: &Client, report: &mut Report) -> Result<(), Failure> {
    let progress = Progress::new("read", None);
    for (prefix, has_uploads) in [("", false), (UploadKey::ROOT, true)] {
        let (mut after, mut has_more) = (None, true);
        while has_more {
            let page = client.list(&prefix_pattern(prefix), after.as_ref(), KEYS_PER_PAGE).await?;
            let keys = page.keys.iter().map(|(key, _)| key);
            let keys = keys.filter(|key| UploadKey::parse(key.as_str()).is_some() == has_uploads);
            let checks: Vec<_> = keys.map(|key| verify_blob(client, key, &progress)).collect();
            let mut checks = stream::iter(checks).buffered(CONCURRENT_FILES);
            while let Some(verified) = checks.try_next().await? {
                verified.add_to(report);
            }
            (has_more, after) = (page.continue_after.is_some(), page.continue_after);
        }
    }
    verify_noncurrent_versions(client, report).await?;
    verify_history(client, report).await
}

/// Verifies the chunks of the noncurrent versions in buckets with versioning.
async fn verify_noncurrent_versions(client: &Client, report: &mut Report) -> Result<(), Failure> {
    let (mut versions, mut verified) = (VersionsOf::Prefix("").recorded(client), HashSet::new());
    while let Some(ListedVersion { key, version, .. }) = versions.try_next().await? {
        if version.is_latest {
            verified.clear();
            continue;
        }
        let look_up = || client.look_up_object_version(&key, Some(version.id()));
        let VersionLookup::Found(found, _) = look_up().await? else { continue };
        let unverified: Vec<&Segment> = found.segments().iter().filter(|segment| verified.insert(segment.id)).collect();
        let problems = check_chunks(client, &key, &found, unverified).await?;
        if !problems.is_empty()
            && matches!(look_up().await?, VersionLookup::Found(now, _) if is_same(Some(&now), &found))
        {
            for problem in problems {
                report.add(Problem { version_id: Some(version.id().to_string()), ..problem });
            }
        }
    }
    Ok(())
}

/// Verifies the chunks of all former and refused versions.
async fn verify_history(client: &Client, report: &mut Report) -> Result<(), Failure> {
    if client.status().await?.history.is_none() {
        return Ok(());
    }
    let (mut after, mut has_more) = (None, true);
    while has_more {
        let page = client.former_keys(FormerKeys::WithVersions, "", after.as_ref()).await?;
        for newest in &page.versions {
            verify_versions(client, &newest.key, report).await?;
        }
        (has_more, after) = (page.continue_after.is_some(), page.continue_after);
    }
    for (selection, end) in [
        (FormerKeys::WithRefusedVersions, VersionEnd::Refused),
        (FormerKeys::WithUnfinishedVersions, VersionEnd::Unfinished),
    ] {
        has_more = true;
        while has_more {
            let page = client.former_keys(selection, "", after.as_ref()).await?;
            for oldest in &page.versions {
                verify_uncommitted_versions(client, &oldest.key, end, report).await?;
            }
            (has_more, after) = (page.continue_after.is_some(), page.continue_after);
        }
    }
    Ok(())
}

async fn verify_uncommitted_versions(
    client: &Client,
    key: &Key,
    end: VersionEnd,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut verified = HashSet::new();
    for version in client.uncommitted_versions(key).await?.into_iter().filter(|version| version.end == end) {
        let Some(found) = client.look_up_version(&version).await? else { continue };
        let unverified: Vec<&Segment> = found.segments().iter().filter(|segment| verified.insert(segment.id)).collect();
        let problems = check_chunks(client, key, &found, unverified).await?;
        if !problems.is_empty() && is_same(client.look_up_version(&version).await?.as_ref(), &found) {
            for problem in problems {
                let detail =
                    format!("{} version {}: {}", cairn_undo::end_name(end), version.since_index, problem.detail);
                report.add(Problem { detail, ..problem });
            }
        }
    }
    Ok(())
}

async fn verify_versions(client: &Client, key: &Key, report: &mut Report) -> Result<(), Failure> {
    let mut verified = HashSet::new();
    for version in client.versions(key).await? {
        let point = Point::Index(version.since_index);
        let Some(found) = look_up_version(client, key, &point).await? else { continue };
        let unverified = found.segments().iter().filter(|segment| verified.insert(segment.id));
        let unverified: Vec<&Segment> = unverified.collect();
        if version.ended_at_ms.is_none() {
            continue;
        }
        let problems = check_chunks(client, key, &found, unverified).await?;
        if !problems.is_empty() && is_same(look_up_version(client, key, &point).await?.as_ref(), &found) {
            for problem in problems {
                report.add(Problem {
                    detail: format!("former version {}: {}", version.since_index, problem.detail),
                    ..problem
                });
            }
        }
    }
    Ok(())
}

/// Returns `None` if the version has expired.
async fn look_up_version(client: &Client, key: &Key, point: &Point) -> Result<Option<FoundBlob>, Failure> {
    let view = match client.view_at(point).await {
        Err(HistoryError::Off) => return Ok(None),
        view => view?.accepting_inexact(),
    };
    match view.look_up(key).await {
        Err(ClientError::Refused { .. }) => Ok(None),
        found => Ok(found?),
    }
}

async fn check_chunks(
    client: &Client,
    key: &Key,
    found: &FoundBlob,
    segments: impl IntoIterator<Item = &Segment>,
) -> Result<Vec<Problem>, ClientError> {
    let mut problems = Vec::new();
    for segment in segments {
        // The chunks of a segment are on different nodes, so each node serves one read of a file at a time.
        let chunks = (0..segment.chunks.len()).filter(|chunk| segment.chunks[*chunk].place.is_some());
        let results = try_join_all(chunks.clone().map(|chunk| client.check_chunk(found, segment, chunk))).await?;
        for (chunk, result) in chunks.zip(results) {
            if let Err(fault) = result {
                problems.push(chunk_problem(key, found, segment, chunk, fault));
            }
        }
    }
    Ok(problems)
}

/// The result of verifying the blob of one key.
struct Verified<'a> {
    key: &'a Key,
    /// The size of the blob, if it was read whole.
    read_bytes: Option<u64>,
    problems: Vec<Problem>,
    is_lost: bool,
}

impl Verified<'_> {
    fn add_to(self, report: &mut Report) {
        if let Some(bytes) = self.read_bytes {
            report.count_read(self.key.as_str(), bytes);
        }
        if self.is_lost {
            report.add_lost(self.key.as_str());
        }
        for problem in self.problems {
            report.add(problem);
        }
    }
}

/// Verifies one blob. It has no problems if it was deleted or replaced during the check.
async fn verify_blob<'a>(client: &Client, key: &'a Key, progress: &Progress) -> Result<Verified<'a>, Failure> {
    let mut verified = Verified { key, read_bytes: None, problems: Vec::new(), is_lost: false };
    let Some(found) = client.look_up(key).await?.map(Arc::new) else { return Ok(verified) };
    // Check the chunks first: reading the blob can trigger a repair, which would hide the damage from the report.
    let mut problems = check_chunks(client, key, &found, found.segments()).await?;
    match read_rows(client, &found, &mut progress.part()).await {
        Ok(()) => verified.read_bytes = Some(found.blob().size_bytes),
        Err(error @ ClientError::Corrupt { .. }) => problems.push(blob_problem("corrupt", key, &found, &error)),
        Err(error @ ClientError::TooFewChunks { .. }) => problems.push(blob_problem("unreadable", key, &found, &error)),
        Err(error) => return Err(error.into()),
    }
    if !problems.is_empty() && is_same(client.look_up(key).await?.as_ref(), &found) {
        (verified.problems, verified.is_lost) = (problems, verified.read_bytes.is_none());
    }
    Ok(verified)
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

/// Returns whether a new lookup found the same blob with the same chunk locations.
fn is_same(now: Option<&FoundBlob>, found: &FoundBlob) -> bool {
    now.is_some_and(|now| now.blob().id == found.blob().id && now.segments() == found.segments())
}

fn blob_problem(kind: &'static str, key: &Key, found: &FoundBlob, error: &ClientError) -> Problem {
    Problem {
        kind,
        key: Some(key.to_string()),
        blob: Some(found.blob().id.to_string()),
        version_id: None,
        segment: None,
        chunk: None,
        node: None,
        detail: error.to_string(),
        next_step: if kind == "corrupt" {
            "rewrite the file from its source; for an S3 object, first try cairn fsck --repair-digest KEY"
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
        version_id: None,
        segment: Some(segment.id.to_string()),
        chunk: Some(chunk),
        node: node.map(|node| node.name.clone()),
        detail,
        next_step,
    }
}
