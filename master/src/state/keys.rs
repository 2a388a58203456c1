//! Keys of the records in the replicated store. Numbers in keys are big-endian, so that keys sort numerically.

use bytes::Bytes;
use cairn_proto::ids::{AccessKeyId, BlobId, NodeId, PageId, SegmentId, SessionId};
use cairn_proto::records::{Key, UploadKey};

/// `key/<key>`: the entry that maps a key to its blob.
pub const KEYS: &[u8] = crate::store::WATCHED_PREFIX;
/// `blob/<blob>`: a blob, live or awaiting collection.
pub const BLOBS: &[u8] = b"blob/";
/// `segment/<segment>`: a sealed segment.
pub const SEGMENTS: &[u8] = b"segment/";
/// `page/<page>`: the use count and the summary of an extent page.
pub const PAGES: &[u8] = b"page/";
/// `page-uses/<segment>`: the number of extent pages that refer to a segment; absent if there are none.
pub const PAGE_USES: &[u8] = b"page-uses/";
/// `unused-page/<page>`: a marker for an extent page that no blob uses.
pub const UNUSED_PAGES: &[u8] = b"unused-page/";
/// `partial-use/<segment><blob or page>`: a marker that the blob or page uses only a small part of the segment.
pub(crate) const PARTIAL_USES: &[u8] = b"partial-use/";
/// `use-index`: the latest lease epoch in which the markers under `partial-use/` were complete.
pub(crate) const USE_INDEX: &[u8] = b"use-index";
/// `job/trim/<segment>`: a marker that the segment may have rows to free.
pub(crate) const TRIM_REQUESTS: &[u8] = b"job/trim/";
/// `found-trim/<segment>`: a marker that the segment's trim is from a node, so that blobs may lack rows.
pub(crate) const FOUND_TRIMS: &[u8] = b"found-trim/";
/// `job/rename`: the directory that is being renamed in batches.
pub(crate) const PENDING_RENAME: &[u8] = crate::store::PENDING_RENAME_KEY;
/// `file/<number>`: the current key of a file, or its last key until its last blob is collected.
pub(crate) const FILES: &[u8] = b"file/";
/// `file-index`: the latest lease epoch in which the file index was complete.
pub(crate) const FILE_INDEX: &[u8] = b"file-index";
/// `used-numbers/<session><first>`: a list of used file numbers, each as one byte with its offset from `first`.
pub(crate) const USED_NUMBERS: &[u8] = b"used-numbers/";
/// `former-key/<key>\0<file><index><former key>`: a marker that a file of the key has versions under a former key.
pub(crate) const FORMER_KEYS: &[u8] = b"former-key/";
/// `session/<index>`: a live session; the index is that of the command that registered it.
pub const SESSIONS: &[u8] = b"session/";
/// `node/<node>`: a storage node.
pub const NODES: &[u8] = b"node/";
/// `node-events/<node>`: the recent events of a storage node.
pub const NODE_EVENTS: &[u8] = b"node-events/";
/// `node-disk/<node>`: the disk of a node that `cairn server` runs.
const NODE_DISKS: &[u8] = b"node-disk/";
/// `host-faults`: the faults that the servers have last reported.
pub(crate) const HOST_FAULTS: &[u8] = b"host-faults";
/// `lost-writes/<reporter><holder>`: the lost writes of a mount. A master that does not know it only omits the report.
pub(crate) const LOST_WRITES: &[u8] = b"lost-writes/";
/// `timed-out`: the latest sessions of mounts that have timed out. Without it, those mounts count as evicted.
pub(crate) const TIMED_OUT: &[u8] = b"timed-out";
/// `accepted-drains`: the drains that may lower the tolerance of unlocked data.
pub(crate) const ACCEPTED_DRAINS: &[u8] = b"accepted-drains";
/// `deleted/<index>`: the blobs that the command at this index marked deleted, in order of deletion.
pub const DELETED: &[u8] = b"deleted/";
/// `garbage/<segment>`: the locations from which the segment's chunks must still be deleted.
pub const GARBAGE: &[u8] = b"garbage/";
/// `repair/<segment>`: a segment with chunks to rebuild.
pub const REPAIRS: &[u8] = b"repair/";
/// `revoke/<session>`: an ended session that is not yet revoked on all nodes.
pub const REVOCATIONS: &[u8] = b"revoke/";
/// `serial`: the high-water mark of allocated serials.
pub const SERIAL: &[u8] = b"serial";
/// `job/orphan-sweep`: the progress of the orphan sweep. Absent between sweeps.
pub const ORPHAN_SWEEP: &[u8] = b"job/orphan-sweep";
/// `swept-nodes`: the nodes that need no orphan sweep yet, and those that may lack chunks.
pub(crate) const SWEPT_NODES: &[u8] = b"swept-nodes";
/// The latest stored reading of the cluster clock.
pub(crate) const CLOCK: &[u8] = b"clock";
/// The steps of the cluster's date.
pub(crate) const CLOCK_STEPS: &[u8] = b"clock-steps";
/// `kv/<key>`: a value of the public key-value service. Stored without a format version, so that appends can extend it.
pub const VALUES: &[u8] = b"kv/";
/// `job/rebalance`: whether an administrator has stopped rebalancing.
pub const REBALANCING: &[u8] = b"job/rebalance";
/// `cluster_epoch`: raised when an administrator accepts an older state; absent means 1.
pub const CLUSTER_EPOCH: &[u8] = crate::store::CLUSTER_EPOCH_KEY;
/// `settings`: the cluster-wide settings.
pub const SETTINGS: &[u8] = b"settings";
/// `default-layouts`: the layouts that have been the cluster's default.
pub(crate) const DEFAULT_LAYOUTS: &[u8] = b"default-layouts";
/// `lineage`: the election history of the state.
pub const LINEAGE: &[u8] = crate::store::LINEAGE_KEY;
/// `older-state`: the evidence that the state was rolled back. Deleted when an administrator accepts the state.
pub const OLDER_STATE: &[u8] = crate::store::OLDER_STATE_KEY;
/// `reviewed-nodes`: the nodes that have no orphans left to review; absent until an older state is accepted.
pub const REVIEWED_NODES: &[u8] = b"reviewed-nodes";

/// `token-keys`: the keys with which storage nodes verify segment tokens.
pub const TOKEN_KEYS: &[u8] = b"token-keys";
/// `access-key/<id>`: an access key and its rights.
pub const ACCESS_KEYS: &[u8] = b"access-key/";
/// `s3-secret/<id>`: the S3 secret of an access key.
pub const S3_SECRETS: &[u8] = b"s3-secret/";
/// The ids under which gateways declare S3 secrets, by access key. A master of 0.7.0 ignores them.
pub(crate) const DECLARED_SECRETS: &[u8] = b"s3-declared/";
/// `s3-id/<imported id>`: the access key that S3 clients name by this id.
pub(crate) const IMPORTED_IDS: &[u8] = b"s3-id/";
/// `invitation/<id>`: an invitation, with its encrypted credentials.
pub(crate) const INVITATIONS: &[u8] = b"invitation/";
/// `bucket/<kind>/<marker>`: a setting of a bucket.
pub(crate) const BUCKET_SETTINGS: &[u8] = b"bucket/";
/// `job/lifecycle/<marker>`: the progress of a bucket's lifecycle rules.
pub(crate) const LIFECYCLE_PASSES: &[u8] = b"job/lifecycle/";
/// `public/<key>`: a marker that the key's current blob is public.
pub(crate) const PUBLIC_KEYS: &[u8] = b"public/";
/// `object/<key>\0<inverted id>`: a version of an object, or a delete marker. A key's latest version sorts first.
pub(crate) const OBJECTS: &[u8] = b"object/";
/// `object-head/<key>`: the ids of the latest and the null version of an object.
pub(crate) const OBJECT_HEADS: &[u8] = b"object-head/";

/// `queue/<name>`: the id and the definition of a queue.
pub(crate) const QUEUES: &[u8] = b"queue/";
/// `queue-prefix/<prefix>`: the names of the queues whose patterns have this literal prefix.
pub(crate) const QUEUE_PREFIXES: &[u8] = b"queue-prefix/";
/// `queued/<queue><key>\0<version>`: a waiting or failed file.
pub(crate) const QUEUED_FILES: &[u8] = b"queued/";
/// `queue-position/<queue><due time><key>\0<version>`: a marker that orders a file in its queue.
pub(crate) const QUEUE_POSITIONS: &[u8] = b"queue-position/";
/// `queue-count/<queue><counter>`: a counter of a queue's files.
pub(crate) const QUEUE_COUNTERS: &[u8] = b"queue-count/";
/// `queue-writer/<session>`: a marker that files may wait in queues until the session closes them.
const QUEUE_WRITERS: &[u8] = b"queue-writer/";
/// The common prefixes of the positions and the counters of the internal queues.
pub(crate) const MOVE_POSITIONS: &[u8] = b"queue-position/\xff";
pub(crate) const MOVE_COUNTERS: &[u8] = b"queue-count/\xff";
/// The common prefix of the next three.
pub(crate) const QUEUE_JOBS: &[u8] = b"job/queue/";
/// `job/queue/erase/<queue>`: a marker that the records of a deleted queue must be deleted.
pub(crate) const DELETED_QUEUES: &[u8] = b"job/queue/erase/";
/// `job/queue/fill/<queue><marker>`: the progress of adding the existing files to a queue; for a webhook, of a bucket.
pub(crate) const FILLING_QUEUES: &[u8] = b"job/queue/fill/";
/// `job/queue/search/<prefix>`: the progress of finding the misplaced blobs after a change of a placement rule.
pub(crate) const MOVE_SEARCHES: &[u8] = b"job/queue/search/";

/// `key-rules`: whether changes of keys are recorded in the history, and which quotas and rules may cover them.
pub const KEY_RULES: &[u8] = b"key-rules";
/// `history/<key>\0<inverted index>`: a former version of a key. A key's newest version sorts first.
pub const HISTORY: &[u8] = b"history/";
/// `refused/<key>\0<index>`: contents that lost a conflict. They belong to no past state.
pub(crate) const REFUSED: &[u8] = b"refused/";
/// `unfinished/<key>\0<index>`: the saved contents of a file that was still open. They belong to no past state.
pub(crate) const UNFINISHED: &[u8] = b"unfinished/";
/// `former-unfinished/<key>\0<index>`: an unfinished version that was deleted, or that a snapshot still holds.
pub(crate) const FORMER_UNFINISHED: &[u8] = b"former-unfinished/";
/// `directory-sweep/<marker>`: a deletion or return of a directory that its unfinished versions have yet to follow.
pub(crate) const DIRECTORY_SWEEPS: &[u8] = b"directory-sweep/";
/// The tables of the versions that were never current.
pub(crate) const UNCOMMITTED: [&[u8]; 3] = [REFUSED, UNFINISHED, FORMER_UNFINISHED];
/// `gap/<key>\0<index>`: a span, up to that index, in which the state of a key is no longer known.
pub(crate) const GAPS: &[u8] = b"gap/";
/// `lost-span/<index>`: the part of the history that the restore or recovery at that log index has lost.
pub(crate) const LOST_SPANS: &[u8] = b"lost-span/";
/// `timeline/<index>`: the time of a command that changed keys, and the keys whose versions it ended.
pub const TIMELINE: &[u8] = b"timeline/";
/// `horizon`: the oldest state that the history includes, and the progress of its expiry.
pub const HORIZON: &[u8] = b"horizon";
/// `former-period`: the period of the history before it was shortened, and the end of the grace time.
pub(crate) const FORMER_PERIOD: &[u8] = b"former-period";
/// `moved/<blob><index>`: the key from which a blob was renamed, while that version is kept.
pub const MOVED: &[u8] = b"moved/";
/// `snapshot/<name>`: a named snapshot. `snapshot/\0<session>`: the temporary snapshot of a session.
pub const SNAPSHOTS: &[u8] = b"snapshot/";
/// `schedule/<name>`: a schedule of snapshots.
pub(crate) const SCHEDULES: &[u8] = b"schedule/";
/// `file-backup/<target>`: the scheduled backups of the files to one target.
pub(crate) const FILE_BACKUPS: &[u8] = b"file-backup/";
/// `backup-evidence/<target>`: the results of checking those backups.
pub(crate) const BACKUP_EVIDENCE: &[u8] = b"backup-evidence/";
/// `placement/<prefix>`: the rule that chooses the pool of the keys under a prefix.
pub(crate) const PLACEMENT: &[u8] = b"placement/";
/// `quota/<prefix>`: the limits for the keys under a prefix.
pub const QUOTAS: &[u8] = b"quota/";
/// `job/count/<prefix>`: a marker that the keys under a quota must be counted.
pub const UNCOUNTED_QUOTAS: &[u8] = b"job/count/";
/// `upload/<id>`: the account of a multipart upload.
pub(crate) const UPLOAD_ACCOUNTS: &[u8] = b"upload/";
/// `job/upload/<id>`: a marker that an upload has ended, so that its parts must be deleted.
pub(crate) const ENDED_UPLOADS: &[u8] = b"job/upload/";

/// `totals`: the sum of the merged changes of the totals.
pub(crate) const TOTALS: &[u8] = b"totals";
/// `totals/<index>`: the change of the totals by the command at this index, until it is merged.
pub(crate) const TOTALS_CHANGES: &[u8] = b"totals/";
/// `totals-state`: the latest lease epoch in which the totals and their indexes were complete.
pub(crate) const TOTALS_STATE: &[u8] = b"totals-state";
/// `index/<index><subject><id>`: an entry of one of the indexes that are maintained with the totals.
pub(crate) const INDEXES: &[u8] = b"index/";
/// `job/relabelled`: a marker that a node's labels have changed since the spreads of the segments were indexed.
pub(crate) const RELABELLED: &[u8] = b"job/relabelled";
/// `trim/<segment>`: the rows that a segment keeps.
pub(crate) const TRIMS: &[u8] = b"trim/";
/// `job/staged/<segment>`: the places to which a recoding writes a segment that has no record yet.
pub(crate) const STAGED_SEGMENTS: &[u8] = b"job/staged/";
/// `donor/<segment>`: a recoded blob whose rows the segment's other users can share.
const DONORS: &[u8] = b"donor/";
/// `page-extents/<page>`: the extents of an extent page.
pub(crate) const PAGE_EXTENTS: &[u8] = b"page-extents/";

const QUOTA_BYTES: &[u8] = b"quota-bytes/";
const QUOTA_KEYS: &[u8] = b"quota-keys/";
const ABORTED: &[u8] = b"aborted/";
const CLIENTS: &[u8] = b"client/";
const LOCKS: &[u8] = b"lock/";
const LOCKED_FILES: &[u8] = b"locked-file/";
const LOCKED_RANGES: &[u8] = b"locked-ranges/";
const RESERVATIONS: &[u8] = b"reserved/";

/// Number of response slots per session, and thus the maximum number of mutations that a client has in flight.
pub const SLOTS_PER_CLIENT: u64 = 64;

fn with_prefix(prefix: &[u8], rest: &[u8]) -> Bytes {
    [prefix, rest].concat().into()
}

/// Returns the store key of the record called `name` under `prefix`.
pub(crate) fn named(prefix: &[u8], name: &str) -> Bytes {
    with_prefix(prefix, name.as_bytes())
}

/// Returns the exclusive upper bound of all keys that start with `prefix`.
pub fn end_of(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end.into();
        }
    }
    unreachable!("no prefix consists only of 0xff bytes")
}

/// Returns the smallest key greater than `key`.
pub fn successor(key: &[u8]) -> Bytes {
    with_prefix(key, &[0])
}

/// Returns the store key of a key's entry.
pub fn key(key: &Key) -> Bytes {
    with_prefix(KEYS, key.as_str().as_bytes())
}

/// Returns the prefix of the entries of an upload's parts.
pub(crate) fn upload_parts(id: &str) -> Bytes {
    with_prefix(KEYS, format!("{}{id}/", UploadKey::PARTS).as_bytes())
}

/// Returns the store key of an upload's account.
pub(crate) fn upload_account(id: &str) -> Bytes {
    with_prefix(UPLOAD_ACCOUNTS, id.as_bytes())
}

/// Returns the store key of the marker of an ended upload.
pub(crate) fn ended_upload(id: &str) -> Bytes {
    with_prefix(ENDED_UPLOADS, id.as_bytes())
}

/// Returns the store key of a file's record in the file index.
pub(crate) fn file(number: u64) -> Bytes {
    with_prefix(FILES, &number.to_be_bytes())
}

/// Returns the store key of the marker that a session may hold files in queues.
pub(crate) fn queue_writer(session: SessionId) -> Bytes {
    with_prefix(QUEUE_WRITERS, &session.0.to_be_bytes())
}

/// Returns the prefix of the lists of the file numbers that a session has used.
pub(crate) fn used_numbers_of(session: SessionId) -> Bytes {
    with_prefix(USED_NUMBERS, &session.0.to_be_bytes())
}

/// Returns the store key of the list of a session's used file numbers from `first` on.
pub(crate) fn used_numbers(session: SessionId, first: u64) -> Bytes {
    with_prefix(&used_numbers_of(session), &first.to_be_bytes())
}

/// Returns the prefix of the markers of the former keys of all files that had `key`, or of only one `file`.
pub(crate) fn former_keys(key: &str, file: Option<u64>) -> Bytes {
    let prefix = [FORMER_KEYS, key.as_bytes(), &[0]].concat();
    prefix.into_iter().chain(file.into_iter().flat_map(u64::to_be_bytes)).collect()
}

/// Returns the prefix of a key's former versions. Keys contain no NUL, so these prefixes sort like the keys.
pub fn versions(key: &str) -> Bytes {
    [HISTORY, key.as_bytes(), &[0]].concat().into()
}

/// Returns the store key of the version of `key` that began at log index `since`.
pub fn version(key: &str, since: u64) -> Bytes {
    with_prefix(&versions(key), &(!since).to_be_bytes())
}

/// Splits the store key of a version into the user's key and the index at which the version began.
pub fn parse_version(at: &[u8]) -> Option<(&str, u64)> {
    parse_newest_first(HISTORY, at)
}

/// Returns the common prefix of the object versions of `key`.
pub(crate) fn object_versions(key: &str) -> Bytes {
    [OBJECTS, key.as_bytes(), &[0]].concat().into()
}

/// Returns the store key of the object version of `key` with `id`.
pub(crate) fn object_version(key: &str, id: u64) -> Bytes {
    with_prefix(&object_versions(key), &(!id).to_be_bytes())
}

/// Splits the store key of an object version into the user's key and the id.
pub(crate) fn parse_object_version(at: &[u8]) -> Option<(&str, u64)> {
    parse_newest_first(OBJECTS, at)
}

fn parse_newest_first<'a>(table: &[u8], at: &'a [u8]) -> Option<(&'a str, u64)> {
    let (key, inverted) = at.strip_prefix(table)?.split_last_chunk()?;
    Some((std::str::from_utf8(key.strip_suffix(&[0])?).ok()?, !u64::from_be_bytes(*inverted)))
}

/// Returns the common prefix of the versions of `key` in `table`, which is one of [`UNCOMMITTED`].
pub(crate) fn uncommitted_versions(table: &[u8], key: &str) -> Bytes {
    [table, key.as_bytes(), &[0]].concat().into()
}

/// Returns the store key of the refused or unfinished version of `key` that was stored at log `index`.
pub(crate) fn uncommitted_version(table: &[u8], key: &str, index: u64) -> Bytes {
    with_prefix(&uncommitted_versions(table, key), &index.to_be_bytes())
}

/// Splits the store key of a refused or unfinished version into the user's key and the log index.
pub(crate) fn parse_uncommitted_version(at: &[u8]) -> Option<(&str, u64)> {
    let (key, index) = UNCOMMITTED.into_iter().find_map(|table| at.strip_prefix(table))?.split_last_chunk()?;
    Some((std::str::from_utf8(key.strip_suffix(&[0])?).ok()?, u64::from_be_bytes(*index)))
}

/// Returns the common prefix of the gaps of `key`.
pub(crate) fn gaps(key: &str) -> Bytes {
    [GAPS, key.as_bytes(), &[0]].concat().into()
}

/// Returns the store key of the gap of `key` that ends at log index `until`.
pub(crate) fn gap(key: &str, until: u64) -> Bytes {
    with_prefix(&gaps(key), &until.to_be_bytes())
}

/// Returns the store key of the timeline record of the command at log `index`.
pub fn timeline(index: u64) -> Bytes {
    with_prefix(TIMELINE, &index.to_be_bytes())
}

/// Returns the prefix of the records of a blob's former keys.
pub fn moves(blob: BlobId) -> Bytes {
    with_prefix(MOVED, blob.as_bytes())
}

/// Returns the store key that names the key under which `blob` was current from log index `since`.
pub fn moved(blob: BlobId, since: u64) -> Bytes {
    with_prefix(&moves(blob), &since.to_be_bytes())
}

/// Returns the store key of a named snapshot.
pub fn snapshot(name: &str) -> Bytes {
    with_prefix(SNAPSHOTS, name.as_bytes())
}

/// Returns the prefix of all temporary snapshots.
pub fn temporary_snapshots() -> Bytes {
    with_prefix(SNAPSHOTS, &[0])
}

/// Returns the store key of a session's temporary snapshot.
pub fn temporary_snapshot(session: SessionId) -> Bytes {
    with_prefix(&temporary_snapshots(), &session.0.to_be_bytes())
}

/// Returns the store key of a quota's limits.
pub fn quota(prefix: &str) -> Bytes {
    with_prefix(QUOTAS, prefix.as_bytes())
}

/// Returns the store key of the marker that the keys under a quota must be counted.
pub fn uncounted_quota(prefix: &str) -> Bytes {
    with_prefix(UNCOUNTED_QUOTAS, prefix.as_bytes())
}

/// Returns `quota-bytes/<prefix>` and `quota-keys/<prefix>`, the counters of a quota's usage.
pub fn quota_counters(prefix: &str) -> [Bytes; 2] {
    [QUOTA_BYTES, QUOTA_KEYS].map(|counter| with_prefix(counter, prefix.as_bytes()))
}

/// Returns the store key of a value of the key-value service.
pub fn value(key: &Key) -> Bytes {
    with_prefix(VALUES, key.as_str().as_bytes())
}

/// Returns the store key of a blob record.
pub fn blob(id: BlobId) -> Bytes {
    with_prefix(BLOBS, id.as_bytes())
}

/// Returns the store key of a segment record.
pub fn segment(id: SegmentId) -> Bytes {
    with_prefix(SEGMENTS, id.as_bytes())
}

/// Returns the store key of an extent page's use count and summary.
pub fn page(id: PageId) -> Bytes {
    with_prefix(PAGES, id.as_bytes())
}

/// Returns `page-extents/<page>`, the key of an extent page's extents.
pub fn page_extents(id: PageId) -> Bytes {
    with_prefix(PAGE_EXTENTS, id.as_bytes())
}

/// Returns the store key of the marker for an extent page without uses.
pub fn unused_page(id: PageId) -> Bytes {
    with_prefix(UNUSED_PAGES, id.as_bytes())
}

/// Returns a segment's key under [`STAGED_SEGMENTS`].
pub(crate) fn staged_segment(id: SegmentId) -> Bytes {
    with_prefix(STAGED_SEGMENTS, id.as_bytes())
}

/// Returns the store key of a segment's donor.
pub(crate) fn donor(id: SegmentId) -> Bytes {
    with_prefix(DONORS, id.as_bytes())
}

/// Returns the store key of a segment's trim.
pub(crate) fn trim(id: SegmentId) -> Bytes {
    with_prefix(TRIMS, id.as_bytes())
}

/// Returns a segment's key under [`TRIM_REQUESTS`].
pub(crate) fn trim_request(id: SegmentId) -> Bytes {
    with_prefix(TRIM_REQUESTS, id.as_bytes())
}

/// Returns a segment's key under [`FOUND_TRIMS`].
pub(crate) fn found_trim(id: SegmentId) -> Bytes {
    with_prefix(FOUND_TRIMS, id.as_bytes())
}

/// Returns a key under [`PARTIAL_USES`], or the prefix of a segment's keys if `user` is empty.
pub(crate) fn partial_use(id: SegmentId, user: &[u8]) -> Bytes {
    [PARTIAL_USES, id.as_bytes(), user].concat().into()
}

/// Returns the store key of the number of extent pages that refer to a segment.
pub fn page_uses(id: SegmentId) -> Bytes {
    with_prefix(PAGE_USES, id.as_bytes())
}

/// Returns the store key of a session record.
pub fn session(id: SessionId) -> Bytes {
    with_prefix(SESSIONS, &id.0.to_be_bytes())
}

/// Returns the store key of a node record.
pub fn node(id: NodeId) -> Bytes {
    with_prefix(NODES, id.as_bytes())
}

/// Returns the store key of an access key record.
pub fn access_key(id: AccessKeyId) -> Bytes {
    with_prefix(ACCESS_KEYS, id.as_bytes())
}

/// Returns the store key of an access key's S3 secret.
pub fn s3_secret(id: AccessKeyId) -> Bytes {
    with_prefix(S3_SECRETS, id.as_bytes())
}

/// Returns the store key of the id under which an access key's S3 secret is declared.
pub(crate) fn declared_secret(id: AccessKeyId) -> Bytes {
    with_prefix(DECLARED_SECRETS, id.as_bytes())
}

/// Returns the store key of an invitation.
pub(crate) fn invitation(id: &[u8]) -> Bytes {
    with_prefix(INVITATIONS, id)
}

/// Returns the store key of a node's event log.
pub fn node_events(id: NodeId) -> Bytes {
    with_prefix(NODE_EVENTS, id.as_bytes())
}

/// Returns the store key of a node's disk.
pub(crate) fn node_disk(id: NodeId) -> Bytes {
    with_prefix(NODE_DISKS, id.as_bytes())
}

/// Returns the store key of the deletion record written at log `index`.
pub fn deleted(index: u64) -> Bytes {
    with_prefix(DELETED, &index.to_be_bytes())
}

/// Returns the store key of a segment's garbage record.
pub fn garbage(id: SegmentId) -> Bytes {
    with_prefix(GARBAGE, id.as_bytes())
}

/// Returns the store key of a segment's repair record.
pub fn repair(id: SegmentId) -> Bytes {
    with_prefix(REPAIRS, id.as_bytes())
}

/// Returns the store key of a session's revocation record.
pub fn revocation(id: SessionId) -> Bytes {
    with_prefix(REVOCATIONS, &id.0.to_be_bytes())
}

/// Returns the prefix of a session's abort markers.
pub fn aborted_prefix(session: SessionId) -> Bytes {
    [ABORTED, session.0.to_be_bytes().as_slice(), b"/"].concat().into()
}

/// Returns `aborted/<session>/<segment>`, the key of the marker that prevents the segment from being committed.
pub fn aborted(session: SessionId, segment: SegmentId) -> Bytes {
    with_prefix(&aborted_prefix(session), segment.as_bytes())
}

/// Returns `lock/<file>`, the key of the locks on the file with this number.
pub fn locks(file: u64) -> Bytes {
    with_prefix(LOCKS, &file.to_be_bytes())
}

/// Returns the prefix of the markers of the files that a session has locked.
pub fn locked_files(session: SessionId) -> Bytes {
    with_prefix(LOCKED_FILES, &session.0.to_be_bytes())
}

/// Returns `locked-file/<session><file>`, the key of the marker that a session has locked a file.
pub fn locked_file(session: SessionId, file: u64) -> Bytes {
    with_prefix(&locked_files(session), &file.to_be_bytes())
}

/// Returns `locked-ranges/<session>`, the counter of the ranges that a session has locked.
pub fn locked_ranges(session: SessionId) -> Bytes {
    with_prefix(LOCKED_RANGES, &session.0.to_be_bytes())
}

/// Returns `reserved/<session>`, the key of the record that covers the keys that a session reserves.
pub(crate) fn reservations(session: SessionId) -> Bytes {
    with_prefix(RESERVATIONS, &session.0.to_be_bytes())
}

/// Returns `client/<session>/<slot>`, the key that stores the response to request `sequence`.
pub fn slot(client: SessionId, sequence: u64) -> Bytes {
    let slot = u8::try_from(sequence % SLOTS_PER_CLIENT).expect("a slot number is below 64");
    [CLIENTS, client.0.to_be_bytes().as_slice(), b"/", &[slot]].concat().into()
}

/// Returns the keys of all response slots of a session.
pub fn slots(client: SessionId) -> impl Iterator<Item = Bytes> {
    (0..SLOTS_PER_CLIENT).map(move |sequence| slot(client, sequence))
}

/// Parses the number that follows `prefix`. Returns `None` unless exactly 8 bytes follow.
pub fn parse_number(prefix: &[u8], key: &[u8]) -> Option<u64> {
    key.strip_prefix(prefix)?.try_into().ok().map(u64::from_be_bytes)
}

/// Returns the id that follows `prefix`, or `None` unless exactly 16 bytes follow.
pub fn parse_id(prefix: &[u8], key: &[u8]) -> Option<[u8; 16]> {
    key.strip_prefix(prefix)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::{
        DELETED, SEGMENTS, aborted, aborted_prefix, deleted, end_of, parse_id, parse_number, segment, slots, successor,
    };
    use cairn_proto::ids::{SegmentId, SessionId};

    #[test]
    fn deletions_sort_by_index() {
        assert!(deleted(255) < deleted(256));
        assert_eq!(parse_number(DELETED, &deleted(77)), Some(77));
    }

    #[test]
    fn prefix_end_sorts_after_all_its_keys() {
        let id = SegmentId::from_bytes([0xff; 16]);
        assert!(segment(id) < end_of(SEGMENTS));
        assert!(successor(&segment(id)) < end_of(SEGMENTS));
        assert_eq!(parse_id(SEGMENTS, &segment(id)), Some([0xff; 16]));
        assert_eq!(end_of(&[1, 0xff]).as_ref(), [2]);
    }

    #[test]
    fn keys_of_different_sessions_do_not_collide() {
        let id = SegmentId::generate();
        assert!(!aborted(SessionId(256), id).starts_with(&aborted_prefix(SessionId(1))));
        let distinct = slots(SessionId(1)).chain(slots(SessionId(2))).collect::<std::collections::HashSet<_>>();
        assert_eq!(distinct.len(), 128);
    }
}
