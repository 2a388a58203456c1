//! Goal: a one-minute soak test has no findings, and the soak test detects planted faults.

use std::process::Command;
use std::time::Duration;

use cairn_tests::binary::{has_gateway, profile_directory};
use cairn_tests::{CommandOutput, fuse};

/// Longer than the soak test's own limits, so that it reports a hang itself.
const DEADLINE: Duration = Duration::from_mins(20);

fn soak(arguments: &[&str]) -> CommandOutput {
    let finished = CommandOutput::run(Command::new(profile_directory().join("cairn-soak")).args(arguments), DEADLINE);
    println!("{}", finished.text());
    finished
}

/// Returns true unless `CAIRN_PROGRAM` selects a binary without the gateway.
fn expects_s3_workers() -> bool {
    std::env::var_os("CAIRN_PROGRAM").is_none() || has_gateway()
}

#[test]
#[ignore = "extends cluster_agrees_with_the_model"]
fn one_minute_soak_has_no_findings() {
    if !fuse::is_usable() {
        return;
    }
    let seed = std::env::var("CAIRN_SEED").unwrap_or_else(|_| "1".to_owned());
    let report = soak(&["--minutes", "1", "--seed", &seed]).expect_success().text();
    // The line names only the kinds that occurred.
    let compared = report.lines().find(|line| line.starts_with("states compared:")).unwrap();
    assert!(["time", "snapshot", "undelete", " tree"].iter().all(|kind| compared.contains(kind)), "{compared}");
    assert!(compared.contains("tenant") || report.contains("no tenants"), "{compared}");
    assert!(report.contains(if expects_s3_workers() { "s3-multipart" } else { "no S3 workers" }));
}

#[test]
#[ignore = "extends cluster_agrees_with_the_model"]
fn planted_faults_are_found() {
    if !fuse::is_usable() {
        return;
    }
    let summary = soak(&["--minutes", "0", "--plant"]).expect_code(1).text();
    let directory = summary.trim_end().rsplit_once(" are in ").unwrap().1;
    let report = std::fs::read_to_string(format!("{directory}/report.txt")).unwrap();
    for finding in [
        "StaleRead: planted-stale",
        "MixedRead: planted-mix",
        "Fragment: planted-fragment",
        "FailedWriteVisible: planted-failed",
        "DuplicateRecord: planted-duplicate",
        "WrongPastState: planted-time",
        "WrongPastState: planted-snapshot",
        "SplitRename: planted-split",
        "LostWrite: planted-loss",
        "WrongListing: planted-loss",
        "FailedOperation: planted-loss",
    ] {
        assert!(report.contains(&format!("FINDING {finding}")), "{finding} is missing");
    }
    for finding in [
        "StaleRead: soak/planted-stale",
        "MixedRead: soak/planted-mix",
        "MixedRead: soak/planted-range",
        "LostWrite: soak/planted-loss",
        "WrongListing: soak/planted-loss",
    ] {
        assert_eq!(report.contains(&format!("FINDING {finding} on gateway")), expects_s3_workers(), "{finding}");
    }
    for kind in ["ForeignRead", "OwnFileUnreadable"] {
        let is_found = report.contains(&format!("FINDING {kind}: tenants/mount-a/planted-owner"));
        assert!(is_found || report.contains("no tenants"), "{kind} is missing");
    }
    assert!(report.contains("FINDING UnprocessedFile: planted-unprocessed") || report.contains("no queue"));
    assert!(report.lines().filter(|line| line.starts_with("FINDING")).all(|line| line.contains("planted-")));
    std::fs::remove_dir_all(directory).unwrap();
}
