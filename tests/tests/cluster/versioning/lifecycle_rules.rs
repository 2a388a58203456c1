//! Goal: lifecycle rules destroy exactly the versions that they select, and never a locked one.
//! Method: writes versions with all clocks ten days behind, restarts at the true time, and sets the rules.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use cairn_master::clock::{SystemClock, WallClock};
use cairn_tests::host_readings::HostReadings;
use cairn_tests::s3_client::{PayloadSigning, S3Client, S3Endpoint};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, wait};

use super::fixture::{BUCKET, Fixture};

const CURRENT: &str = "<Expiration><Days>5</Days></Expiration>";
const MARKERS: &str = "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
const TAG: &str = "<Tag><Key>a</Key><Value>b</Value></Tag>";
/// Each key with the sizes of its old versions, oldest first, and of all versions after the pass. 0 is a marker.
const KEYS: [(&str, &[usize], &[usize]); 10] = [
    ("current/expired", &[1, 2], &[1, 2, 0]),
    ("current/lone", &[1, 0], &[]),
    ("kept", &[1, 2, 0, 3], &[2, 0, 3]),
    ("markers/hiding", &[1, 0], &[1, 0]),
    ("old/deleted", &[1, 0], &[]),
    ("old/locked", &[1, 2, 3, 4, 0], &[1, 2, 3, 0]),
    ("old/replaced-today", &[1, 2], &[2, 3]),
    ("other", &[1, 2], &[1, 2]),
    ("tagged", &[1, 2, 3], &[2, 3]),
    ("young", &[1, 2], &[1, 2]),
];
/// More versions than one step of a pass examines.
const MANY: usize = 260;

fn start_with_old_versions(readings: &HostReadings) -> Fixture {
    readings.shift_clock(None, -10 * 86_400);
    let cluster = DevCluster::start(ClusterOptions::small().nodes(1).layout("1+0").s3().preloading(readings.library()));
    cluster.run(&["versioning", BUCKET, "--lock", "--yes"]).expect_success();
    let source = cluster.scratch_dir("source").join("file");
    for (name, sizes, _) in KEYS {
        let key = format!("{BUCKET}/{name}");
        for size in sizes {
            fs::write(&source, vec![1; *size]).unwrap();
            // `put` keeps the modification time, and a recent one would delay the expiry.
            fs::File::open(&source).unwrap().set_modified(UNIX_EPOCH).unwrap();
            let command: &[&str] = if *size == 0 { &["rm", &key] } else { &["put", source.to_str().unwrap(), &key] };
            cluster.run(command).expect_success();
        }
    }
    cluster.dev_stop().expect_success();
    readings.shift_clock(None, 0);
    cluster.restart();
    let s3 = S3Client::new(S3Endpoint::from_env_file(&cluster.dir().join("s3.env")), PayloadSigning::Unsigned);
    Fixture { cluster, s3 }
}

fn rules() -> String {
    let noncurrent = |days: u32, kept: u32| {
        format!(
            "<NoncurrentVersionExpiration><NoncurrentDays>{days}</NoncurrentDays>\
             <NewerNoncurrentVersions>{kept}</NewerNoncurrentVersions></NoncurrentVersionExpiration>"
        )
    };
    let rules = [
        ("current/", "", CURRENT.to_owned()),
        ("kept", "", noncurrent(5, 1)),
        ("markers/", "", MARKERS.to_owned()),
        ("old/", "", noncurrent(5, 0) + MARKERS),
        ("tagged", TAG, noncurrent(5, 0)),
        ("young", "", noncurrent(20, 0)),
        ("z", "", noncurrent(0, 2)),
    ];
    let rules = rules.map(|(prefix, tag, actions)| {
        let filter = format!("<Filter><And><Prefix>{prefix}</Prefix>{tag}</And></Filter>");
        format!("<Rule><Status>Enabled</Status>{filter}{actions}</Rule>")
    });
    format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", rules.concat())
}

/// seaweedfs#8823, rustfs#6324
#[test]
fn expiry_keeps_noncurrent_data_and_skips_locked_versions() {
    let readings = HostReadings::compile();
    let mut fixture = start_with_old_versions(&readings);
    let s3 = &mut fixture.s3;
    let old = s3.list_versions(BUCKET, 1000).unwrap();
    let id = |path: &str, size| old.iter().find(|one| one.path == path && one.size == Some(size)).unwrap().id.as_str();
    let (locked, end) = ("vault/old/locked", UNIX_EPOCH + Duration::from_millis(SystemClock.unix_ms() + 86_400_000));
    s3.set_retention(locked, id(locked, 1), Some(("COMPLIANCE", end)), false).unwrap();
    s3.set_retention(locked, id(locked, 2), Some(("GOVERNANCE", end)), false).unwrap();
    s3.set_legal_hold(locked, id(locked, 3), true).unwrap();
    s3.delete_version("vault/current/lone", id("vault/current/lone", 1), false).unwrap();
    s3.put_version("vault/old/replaced-today", &[1; 3]).unwrap();
    let tags = format!("<Tagging><TagSet>{TAG}</TagSet></Tagging>");
    let query = [("tagging", ""), ("versionId", id("vault/tagged", 1))];
    s3.request("PUT", "vault/tagged", &query, &[], tags.as_bytes()).unwrap();
    let many: Vec<String> = (0..MANY).map(|_| s3.put_version("vault/z", &[]).unwrap()).collect();

    s3.subresource("PUT", BUCKET, "lifecycle", &[], &rules()).unwrap();
    wait::until_true("the pass reaches its end", COMMAND_DEADLINE, || s3.get_version("vault/z", &many[0]).is_err());
    let left = s3.list_versions(BUCKET, 1).unwrap();
    for (name, _, expected) in KEYS {
        let own = left.iter().rev().filter(|version| version.path == format!("{BUCKET}/{name}"));
        assert_eq!(own.map(|version| version.size.unwrap_or(0)).collect::<Vec<_>>(), expected, "{name}");
    }
    let newest = left.iter().rev().filter(|version| version.path == "vault/z").map(|version| version.id.clone());
    assert_eq!(newest.collect::<Vec<_>>(), many[MANY - 3..]);
    for version in left.iter().filter(|version| version.size.is_some()) {
        assert_eq!(s3.get_version(&version.path, &version.id).unwrap().body, vec![1; version.size.unwrap()]);
    }
    fixture.cluster.run(&["fsck"]).expect_success();
}
