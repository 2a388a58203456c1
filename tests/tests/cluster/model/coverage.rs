//! Keeps the model complete: each command and S3 operation of the product is drawn, or exempt with a reason.

use std::collections::BTreeSet;
use std::process::Command;

use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput};

use super::generator;
use super::step::{Point, PoolChange, QueueChange, Setting, Step, VersionChange, Versioning, Via};

/// The table from which the gateway's implementation of each operation is generated.
const GATEWAY_SOURCE: &str = include_str!("../../../../fs/s3/src/exchange.rs");
/// An operation counts as part of the model only if one of this many seeds draws it.
const SEEDS: u64 = 50;

/// Reasons, each with the comma-separated operations that it exempts.
const EXEMPT: [(&str, &str); 16] = [
    (
        "only reads",
        "get, cat, ls, stat, versions, changes, du, watch, status, ready, settings, snapshot list, quota list, kv get, \
         backup verify, backup list, master leader, master list, master verify, node list, node events, heal status, \
         find, scrub status, orphans list, access-key list, dev status, config check, config reference, debug bundle, \
         completions, queue list, queue show, invite list, placement list",
    ),
    (
        "only reads",
        "HeadBucket, ListBuckets, GetBucketLocation, GetBucketVersioning, GetObject, HeadObject, GetObjectTagging, \
         ListObjects, ListObjectsV2, ListObjectVersions, ListParts, ListMultipartUploads, GetObjectAttributes, \
         GetBucketCors",
    ),
    ("changes the monitoring of a schedule, and no key", "backup forget, backup acknowledge"),
    (
        "starts or stops daemons, and changes no key",
        "dev, dev start, dev stop, dev kill, server, server install, master, node, s3, mount, umount",
    ),
    (
        "moves or rebuilds chunks, and changes no key; see `nodes/` and the seeded recovery test",
        "node drain, node undrain, node maintenance, node rebalance, node remove, server replace-disk, heal start, \
         server retire, scrub start, node set-pool",
    ),
    ("changes the group of masters, and no key; see `masters/`", "master add, master remove, master transfer-leader"),
    ("needs several masters, and leads to the same recovery as `master restore`", "master recover, server recover"),
    (
        "only reads",
        "GetBucketAcl, GetObjectAcl, GetBucketPolicy, GetBucketPolicyStatus, GetPublicAccessBlock, GetBucketTagging, \
         GetBucketOwnershipControls, GetBucketLifecycleConfiguration, GetBucketAccelerateConfiguration, \
         GetBucketLogging, GetBucketNotificationConfiguration, GetBucketRequestPayment, GetBucketEncryption, \
         GetBucketReplication, GetBucketWebsite, GetObjectLockConfiguration, GetObjectRetention, GetObjectLegalHold",
    ),
    (
        "changes a setting in the same way as `PutBucketTagging`; see `s3/scripts/bucket_settings.py`",
        "PutBucketOwnershipControls, DeleteBucketOwnershipControls, PutPublicAccessBlock, DeletePublicAccessBlock",
    ),
    (
        "selects the changes that webhooks get, and changes no key; see `s3/scripts/webhooks.py`",
        "PutBucketNotificationConfiguration",
    ),
    ("stores nothing", "PutBucketEncryption, DeleteBucketEncryption"),
    (
        "concerns client sessions, and changes no key; see `mount/eviction.rs` and `advice/lost_writes.rs`",
        "client list, client evict, client acknowledge",
    ),
    (
        "decides when snapshots are created and deleted, and changes no key; see `history/snapshots.rs`",
        "snapshot schedule, snapshot schedules, snapshot unschedule",
    ),
    ("is a synonym of `orphans delete`", "master accept-older-state"),
    ("changes only a digest that release 48d3273 recorded wrongly, which no step can produce", "fsck"),
    (
        "changes credentials, and no key; see `security/`",
        "security init, security certificate, security monitoring-token, \
         security trust, security distrust, access-key create, \
         access-key rotate, access-key import, access-key s3-secret, access-key disable, access-key enable, \
         invite, invite host, invite revoke",
    ),
];

/// Returns the commands and S3 operations with which the driver changes data in `step`.
fn operations_of(step: &Step) -> &'static [&'static str] {
    match step {
        Step::Write { via: Via::Command, .. } | Step::PutTree { .. } => &["put"],
        Step::Write { via: Via::S3, .. } => &["PutObject"],
        Step::PostForm { .. } => &["PostObject"],
        Step::Tag { tag: Some(_), .. } => &["PutObjectTagging"],
        Step::Tag { tag: None, .. } => &["DeleteObjectTagging"],
        Step::Copy { via: Via::S3, .. } => &["CopyObject"],
        Step::CopyScope { .. } => &["cp"],
        Step::Rename { via: Via::Command, .. } => &["mv"],
        Step::CreateBucket(_) => &["CreateBucket"],
        Step::DeleteBucket(_) => &["DeleteBucket"],
        Step::Remove { via: Via::Command, .. } | Step::Purge(_) => &["rm"],
        Step::Remove { via: Via::S3, .. } => &["DeleteObject"],
        Step::RemoveTree { via: Via::S3, .. } => &["DeleteObjects"],
        Step::Configure { key, setting, is_set } => match (setting, is_set) {
            (Setting::PublicAcl, _) if key.ends_with('/') => &["PutBucketAcl"],
            (Setting::PublicAcl, _) => &["PutObjectAcl"],
            (Setting::Policy, true) => &["PutBucketPolicy"],
            (Setting::Policy, false) => &["DeleteBucketPolicy"],
            (Setting::Tags, true) => &["PutBucketTagging"],
            (Setting::Tags, false) => &["DeleteBucketTagging"],
            (Setting::Cors, true) => &["PutBucketCors"],
            (Setting::Cors, false) => &["DeleteBucketCors"],
        },
        Step::Expire(_) => &["PutBucketLifecycleConfiguration", "DeleteBucketLifecycle"],
        Step::SetVersioning { via: Via::Command, .. } => &["versioning"],
        Step::SetVersioning { change: Versioning::Lock(_), .. } => &["PutObjectLockConfiguration"],
        Step::SetVersioning { .. } => &["PutBucketVersioning"],
        Step::ChangeVersion { via: Via::S3, change: VersionChange::Retain { .. }, .. } => &["PutObjectRetention"],
        Step::ChangeVersion { via: Via::S3, change: VersionChange::Hold(_), .. } => &["PutObjectLegalHold"],
        Step::ChangeVersion { change: VersionChange::Retain { .. }, .. } => &["retain"],
        Step::Undelete { .. } => &["undelete"],
        Step::Revert { .. } => &["revert"],
        Step::Undo { .. } => &["undo"],
        Step::LockSnapshot(_) => &["snapshot lock"],
        Step::Recode { .. } => &["recode"],
        Step::StartUpload { .. } => &["CreateMultipartUpload"],
        Step::UploadPart { .. } => &["UploadPart"],
        Step::CopyPart { .. } => &["UploadPartCopy"],
        Step::CompleteUpload(_) => &["CompleteMultipartUpload"],
        Step::AbortUpload(_) => &["AbortMultipartUpload"],
        Step::Record(Point::Snapshot(_)) => &["snapshot create"],
        Step::DeleteSnapshot(_) => &["snapshot delete"],
        Step::SetHistory(_) | Step::SetLayout(_) => &["settings set"],
        Step::SetQuota(_) => &["quota set"],
        Step::RemoveQuota(_) => &["quota remove"],
        Step::SetValue { appends: false, .. } => &["kv put"],
        Step::SetValue { appends: true, .. } => &["kv append"],
        Step::Queue(QueueChange::Create { .. }) => &["queue create"],
        Step::Queue(QueueChange::Run) => &["queue run"],
        Step::Queue(QueueChange::FailAndRetry) => &["queue retry"],
        Step::Queue(QueueChange::FailAndSkip) => &["queue skip"],
        Step::Queue(QueueChange::Delete) => &["queue delete"],
        Step::Pools(PoolChange::Set { .. }) => &["placement set"],
        Step::Pools(PoolChange::Remove(_)) => &["placement remove"],
        Step::BackUpFiles => &["backup create"],
        Step::PruneBackups => &["backup prune"],
        Step::RestoreFiles { .. } => &["backup restore"],
        Step::BackUpMasters => &["master backup"],
        Step::LoseMasters => &["master restore", "orphans adopt", "orphans delete"],
        _ => &[],
    }
}

/// Returns the commands at and below `path` that can be run, according to `--help`.
fn commands(path: &[&str]) -> Vec<String> {
    let help = CommandOutput::run(Command::new(cairn_binary()).args(path).arg("--help"), COMMAND_DEADLINE);
    let help = help.expect_success().text();
    let mut lines = help.lines().skip_while(|line| !line.starts_with("Usage:"));
    let usage: Vec<&str> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
    let own = usage.iter().any(|line| !line.ends_with("<COMMAND>")).then(|| path.join(" "));
    // The commands follow the usage, under one heading or several.
    let rows = lines.take_while(|line| !["Arguments:", "Options:"].contains(line));
    let names = rows.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let below = names.filter(|name| !["", "help"].contains(name)).flat_map(|name| commands(&[path, &[name]].concat()));
    below.chain(own).collect()
}

fn s3_operations() -> impl Iterator<Item = String> {
    let (_, table) = GATEWAY_SOURCE.split_once("\noperations! {").expect("the gateway's table of operations has moved");
    // Forms do not pass through that table.
    table.split('(').filter_map(|rest| Some(rest.split_once("Input)")?.0)).chain(["PostObject"]).map(str::to_owned)
}

/// Returns the commands and S3 operations of the product, without those that only read.
pub(crate) fn changing_operations() -> BTreeSet<String> {
    let reads = EXEMPT.iter().filter(|(reason, _)| *reason == "only reads");
    let reads: BTreeSet<&str> = reads.flat_map(|(_, operations)| operations.split(", ")).collect();
    commands(&[]).into_iter().chain(s3_operations()).filter(|name| !reads.contains(name.as_str())).collect()
}

#[test]
fn every_operation_is_drawn_or_exempt() {
    let offered: Vec<String> = commands(&[]).into_iter().chain(s3_operations()).collect();
    let offered: BTreeSet<&str> = offered.iter().map(String::as_str).collect();
    let exempt: BTreeSet<&str> = EXEMPT.iter().flat_map(|(_reason, operations)| operations.split(", ")).collect();
    let mut drawn: BTreeSet<&str> = BTreeSet::new();
    for seed in 0..SEEDS {
        drawn.extend(generator::steps(seed).iter().flat_map(operations_of).copied());
        if offered.is_subset(&(&drawn | &exempt)) {
            break;
        }
    }
    let (known, none) = (&drawn | &exempt, BTreeSet::new());
    assert_eq!(&offered - &known, none, "add a step for each of these operations, or exempt it with a reason");
    assert_eq!(&known - &offered, none, "the product does not have these operations");
    assert_eq!(&drawn & &exempt, none, "these operations need no exemption");
}
