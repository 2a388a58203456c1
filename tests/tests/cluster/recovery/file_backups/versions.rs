//! Goal: a backup restores object versions with their ids, delete markers and locks, or reports those that it omits.

mod lost_data;

use std::fs;
use std::sync::Arc;

use cairn_fs::client::{LockChange, ObjectDeletion, Precondition, VersionAuthority, VersionLookup};
use cairn_proto::records::{VersionId, bucket_of};
use cairn_proto::wire::BucketSettingKind::{self, Lifecycle, ObjectLock, Versioning};
use cairn_proto::wire::{BucketSetting, ListObjectVersionsRequest, ObjectVersion, Retention, RetentionMode};
use cairn_tests::host_readings::HostReadings;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, wait};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::fixture::{Fixture, assert_stderr_contains, key, large};
use super::format::{damage_copy, lines_of, stream};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

impl Fixture {
    fn set(&self, bucket: &str, kind: BucketSettingKind, document: &str) {
        let setting = BucketSetting::new(kind, document.to_owned());
        self.runtime.block_on(self.client.set_bucket_setting(&key(bucket), &setting, None)).unwrap();
    }

    fn settings(&self, bucket: &str) -> Vec<String> {
        let found = self.runtime.block_on(self.client.bucket_settings(&key(bucket), BucketSettingKind::ALL));
        found.unwrap().settings.into_iter().map(|setting| setting.document).collect()
    }

    fn create_versioned(&self, bucket: &str) {
        self.put(bucket, b"");
        self.set(bucket, Versioning, "enabled");
    }

    fn versions(&self, prefix: &str) -> Vec<(String, ObjectVersion)> {
        let request = ListObjectVersionsRequest { prefix: prefix.to_owned(), ..ListObjectVersionsRequest::default() };
        let page = self.runtime.block_on(self.client.list_object_versions(request)).unwrap();
        assert_eq!(page.continue_after, None);
        let versions = page.versions.into_iter().map(|listed| (listed.key.to_string(), listed.version));
        versions.filter(|(name, _)| bucket_of(name) != Some(name.as_str())).collect()
    }

    /// Describes each version under `prefix` with all that a restore must preserve.
    fn describe(&self, prefix: &str) -> Vec<String> {
        let describe = async |name: &str, version: ObjectVersion| {
            let (mut contents, mut attributes) = (blake3::Hasher::new(), None);
            let found = self.client.look_up_object_version(&key(name), Some(version.id())).await.unwrap();
            if let VersionLookup::Found(found, _) = found {
                attributes = Some(found.entry().attributes);
                let reader = self.client.reader(Arc::new(found));
                let mut rows = reader.verified_rows();
                while let Some(row) = rows.next().await.unwrap() {
                    contents.update(&row);
                }
            }
            let state = (version.is_latest, version.created_at_ms, version.retention(), version.has_legal_hold());
            format!("{name} {} {state:?} {} {attributes:?} {}", version.id(), version.is_locked, contents.finalize())
        };
        self.versions(prefix).iter().map(|(name, version)| self.runtime.block_on(describe(name, *version))).collect()
    }

    fn lock(&self, name: &str, id: VersionId, change: LockChange) {
        let authority = VersionAuthority { bypasses_governance: true, on_behalf_of: None };
        self.runtime.block_on(self.client.set_object_lock(&key(name), Some(id), change, &authority)).unwrap();
    }

    fn destroy(&self, name: &str, id: VersionId) {
        let deletions = [ObjectDeletion { key: key(name), version: Some(id), precondition: Precondition::None }];
        let authority = VersionAuthority::default();
        self.runtime.block_on(self.client.delete_objects(&deletions, &authority)).remove(0).unwrap();
    }

    fn put_version(&self, name: &str, bytes: &[u8]) -> ObjectVersion {
        self.put(name, bytes);
        self.versions(name)[0].1
    }
}

fn retention(mode: RetentionMode, version: ObjectVersion, days: u64) -> LockChange {
    LockChange::Retention(Retention { mode: mode.into(), until_ms: version.created_at_ms + days * DAY_MS })
}

/// Stores every kind of version in a locked and a suspended bucket.
fn fill(fixture: &Fixture) {
    for name in ["vault/", "vault/untouched", "vault/dir/file"] {
        fixture.put(name, b"");
    }
    fixture.set("vault/", Versioning, "enabled");
    fixture.set("vault/", ObjectLock, "enabled");
    fixture.put("vault/dir/", b"");
    let held = fixture.put_version("vault/dir/file", &large(1));
    fixture.lock("vault/dir/file", held.id(), LockChange::LegalHold(true));
    fixture.remove("vault/dir/file");
    fixture.set("vault/", ObjectLock, "compliance 1d");
    fixture.put("vault/moved", &large(2));
    fixture.rename("vault/moved", "vault/dir/file");

    fixture.create_versioned("paused/");
    fixture.put("paused/a", b"numbered");
    fixture.put("paused/b", b"deleted");
    fixture.set("paused/", Versioning, "suspended");
    fixture.put("paused/a", b"null");
    fixture.remove("paused/b");
}

#[test]
fn partial_and_repeated_restores_reproduce_ids_markers_and_locks() {
    let source = Fixture::small();
    fill(&source);
    let saved: Value = source.backup("create", &["--json"]).expect_success().json();
    assert_eq!([&saved["files"], &saved["noncurrent_versions"], &saved["delete_markers"]], [6, 5, 3]);

    let target = source.another(ClusterOptions::small());
    target.cluster.run(&["settings", "set", "--overwrite", "worm"]).expect_success();
    target.backup("restore", &["--key", "vault/moved"]).expect_success();
    assert_eq!(target.keys(), [key("vault/")]);
    target.backup("restore", &["--key", "vault/dir/file"]).expect_success();
    assert_eq!(target.describe("vault/dir/"), source.describe("vault/dir/"));
    target.backup("restore", &[]).expect_success();
    let expected = source.describe("");
    for cluster in [&target, &source] {
        let again: Value = cluster.backup("restore", &["--json", "--overwrite"]).expect_success().json();
        assert_eq!(again["present"], 14, "{again}");
        assert_eq!(cluster.describe(""), expected);
        assert_eq!(cluster.settings("vault/"), ["enabled", "compliance 1d"]);
        assert_eq!(cluster.settings("paused/"), ["suspended"]);
    }
    assert!(target.put_version("vault/moved", b"new").number > source.versions("vault/moved")[0].1.number);
    target.cluster.run(&["fsck"]).expect_success();
}

#[test]
fn restore_adds_what_is_missing_and_weakens_no_lock() {
    let fixture = Fixture::small();
    fixture.create_versioned("vault/");
    fixture.set("vault/", ObjectLock, "enabled");
    let name = "vault/a";
    let [destroyed, released, extended] = [b"1", b"2", b"3"].map(|bytes| fixture.put_version(name, bytes));
    fixture.lock(name, released.id(), LockChange::LegalHold(true));
    for version in [released, extended] {
        fixture.lock(name, version.id(), retention(RetentionMode::Governance, version, 2));
    }
    fixture.backup("create", &[]).expect_success();
    fixture.lock(name, extended.id(), retention(RetentionMode::Governance, extended, 3));
    fixture.lock(name, extended.id(), LockChange::LegalHold(true));
    fixture.put(name, b"4");
    let expected = fixture.describe(name);

    fixture.destroy(name, destroyed.id());
    fixture.lock(name, released.id(), LockChange::LegalHold(false));
    fixture.lock(name, released.id(), retention(RetentionMode::Governance, released, 1));
    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(4), "lock is weaker");
    assert_eq!((fixture.get(name), fixture.versions(name).len()), (b"4".to_vec(), 4));
    for _ in 0..2 {
        fixture.backup("restore", &["--overwrite"]).expect_success();
        assert_eq!(fixture.get(name), b"3");
        assert_eq!(fixture.describe(name)[2..], expected[1..]);
    }
    fixture.remove(name);
    fixture.backup("restore", &[]).expect_success();
    assert_eq!((fixture.get(name), fixture.versions(name).len()), (b"3".to_vec(), 7));

    // The saved date in this mode would be a lock that nobody has chosen.
    fixture.lock(name, released.id(), retention(RetentionMode::Compliance, released, 1));
    let expected = fixture.describe(name);
    assert_stderr_contains(&fixture.backup("restore", &["--overwrite"]).expect_code(4), "cairn retain");
    assert_eq!(fixture.describe(name), expected);
}

#[test]
fn restore_leaves_no_file_under_a_key_that_is_deleted_in_the_backup() {
    let source = Fixture::small();
    let names @ [over_file, over_marker, rewritten] =
        ["paused/over a file", "paused/over a marker", "paused/rewritten"];
    source.create_versioned("paused/");
    source.put(rewritten, b"numbered");
    source.remove(rewritten);
    source.set("paused/", Versioning, "suspended");
    source.put(over_file, b"null");
    source.put(over_marker, b"null");
    source.remove(over_marker);
    source.set("paused/", Versioning, "enabled");
    source.put(over_marker, b"numbered");
    source.set("paused/", Versioning, "suspended");
    source.backup("create", &[]).expect_success();
    let target = source.another(ClusterOptions::small());
    target.backup("restore", &[]).expect_success();

    // Both deletions reuse the id `null`.
    source.remove(over_file);
    source.remove(over_marker);
    target.put(rewritten, b"later");
    source.backup("create", &[]).expect_success();
    let refused = target.backup("restore", &[]).expect_code(4);
    for name in names {
        assert_stderr_contains(&refused, &format!("{name:?}: the key exists, but is deleted in the backup"));
    }
    assert_eq!(target.keys().len(), 4);
    target.backup("restore", &["--overwrite"]).expect_success();
    assert_eq!(target.keys(), [key("paused/")]);
    let restored = target.describe("");
    target.backup("restore", &[]).expect_success();
    assert_eq!(target.describe(""), restored);
}

#[test]
fn restore_with_a_wrong_clock_omits_no_retention_and_enables_no_past_rule() {
    let (fixture, readings, name) = (Fixture::small(), HostReadings::compile(), "vault/a");
    let restore = |years: i64, options: &[&str]| {
        readings.shift_clock(None, years * 365 * 86_400);
        let mut command = fixture.cluster.cairn(&["backup", "restore", fixture.directory.to_str().unwrap()]);
        CommandOutput::run(command.args(options).env("LD_PRELOAD", readings.library()), COMMAND_DEADLINE)
    };
    let rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status>\
        <Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>";
    fixture.create_versioned("vault/");
    fixture.set("vault/", ObjectLock, "governance 1d");
    fixture.set("vault/", Lifecycle, rules);
    let version = fixture.put_version(name, b"1");
    fixture.backup("create", &[]).expect_success();

    fixture.lock(name, version.id(), LockChange::Retention(Retention::default()));
    assert_stderr_contains(&restore(1, &[]).expect_code(4), "lock is weaker");
    restore(1, &["--overwrite"]).expect_success();
    assert_eq!(fixture.versions(name)[0].1.retention(), version.retention());

    fixture.set("vault/", Lifecycle, "");
    restore(-40, &["--overwrite"]).expect_success();
    assert!(fixture.settings("vault/").contains(&rules.replace("Enabled", "Disabled")));

    fixture.create_versioned("empty/");
    fixture.set("empty/", Lifecycle, rules);
    CommandOutput::run(&mut fixture.cluster.cairn(&["rm", "empty/"]), COMMAND_DEADLINE).expect_success();
    let mut undelete = fixture.cluster.cairn(&["undelete", "empty/"]);
    CommandOutput::run(undelete.env("LD_PRELOAD", readings.library()), COMMAND_DEADLINE).expect_success();
    assert!(fixture.settings("empty/").contains(&rules.replace("Enabled", "Disabled")));
}

#[test]
fn restore_omits_no_retention_while_the_masters_clock_is_ahead() {
    let (readings, name) = (HostReadings::compile(), "vault/a");
    let fixture = Fixture::start(ClusterOptions::small().preloading(readings.library()));
    fixture.create_versioned("vault/");
    fixture.set("vault/", ObjectLock, "governance 1d");
    let version = fixture.put_version(name, b"1");
    fixture.backup("create", &[]).expect_success();
    fixture.lock(name, version.id(), LockChange::Retention(Retention::default()));

    fixture.cluster.dev_kill("master-1").expect_success();
    readings.shift_clock(None, 365 * 86_400);
    fixture.cluster.restart_daemons(&["master-1"]);
    wait::until_true("the date is past the retention", COMMAND_DEADLINE, || {
        let date = fixture.runtime.block_on(fixture.client.cluster_date(name));
        date.is_ok_and(|date| date.now_ms > version.retention().unwrap().until_ms)
    });

    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(4), "lock is weaker");
    fixture.backup("restore", &["--overwrite"]).expect_success();
    let restored = fixture.versions(name)[0].1;
    assert_eq!((restored.retention(), restored.is_locked), (version.retention(), true));
}

#[test]
fn restore_reports_a_retention_that_a_new_cluster_takes_for_ended() {
    let (source, readings, name) = (Fixture::small(), HostReadings::compile(), "vault/a");
    source.create_versioned("vault/");
    source.set("vault/", ObjectLock, "compliance 1d");
    let version = source.put_version(name, b"1");
    source.backup("create", &[]).expect_success();

    readings.shift_clock(None, 4 * 86_400);
    let target = Fixture::start(ClusterOptions::small().preloading(readings.library()));
    let restore = || target.cluster.cairn(&["backup", "restore", source.directory.to_str().unwrap()]);
    for _ in 0..2 {
        let output = CommandOutput::run(restore().env_remove("LD_PRELOAD"), COMMAND_DEADLINE);
        assert_stderr_contains(&output.expect_code(4), "correct the wrong clock");
        assert_eq!(target.versions(name)[0].1.retention(), version.retention());
    }
    CommandOutput::run(restore().env("LD_PRELOAD", readings.library()), COMMAND_DEADLINE).expect_success();
}

#[test]
fn versions_are_copied_once_verified_and_pruned_only_when_unused() {
    let fixture = Fixture::small();
    fixture.put("vault/", b"");
    fixture.put("vault/a", b"1");
    fixture.backup("create", &[]).expect_success();
    let plain = stream(&fixture.lists()[0], "files");
    fixture.set("vault/", Versioning, "enabled");
    fixture.put("vault/a", b"2");
    let saved: Value = fixture.backup("create", &["--json", "--keep", "1"]).expect_success().json();
    assert_eq!([&saved["copied_files"], &saved["noncurrent_versions"]], [1, 1]);

    // A newer list, as a release without versions writes it.
    let body = plain[..plain.rfind("{\"end\"").unwrap()].replace(",\"covers_versions\":true", "");
    let list = fixture.directory.join("keys-2200-01-01T00-00-00.000Z.jsonl");
    fs::write(&list, format!("{body}{{\"end\":{{\"blake3\":\"{}\"}}}}\n", blake3::hash(body.as_bytes()))).unwrap();
    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(5), "without object versions");
    fs::remove_file(list).unwrap();

    let newest = fixture.lists().pop().unwrap();
    damage_copy(&newest, lines_of(&newest).iter().find_map(|line| line.get("noncurrent")).unwrap());
    assert_stderr_contains(&fixture.backup("verify", &[]).expect_code(1), "vault/a");
    fixture.backup("create", &[]).expect_success();
    fixture.destroy("vault/a", VersionId::Null);
    for _ in 0..2 {
        fixture.backup("create", &["--keep", "1"]).expect_success();
    }
    fixture.backup("verify", &[]).expect_success();
    assert_eq!(fixture.objects("packs").len(), 1);
}

#[test]
fn changes_during_a_backup_and_a_killed_restore_lose_no_version() {
    let (fixture, name) = (Fixture::small(), "vault/a");
    fixture.create_versioned("vault/");
    let versions: Vec<ObjectVersion> = (0..24).map(|seed| fixture.put_version(name, &large(seed))).collect();
    let expected = fixture.describe(name);
    let mut run = fixture.spawn_create(&[]);
    run.process().signal(Signal::SIGSTOP);
    fixture.put(name, b"added");
    for index in [0, 23] {
        fixture.destroy(name, versions[index].id());
    }
    run.process().signal(Signal::SIGCONT);
    assert!(run.wait_for_exit(COMMAND_DEADLINE).success(), "{}", run.read_log());

    for (_, version) in fixture.versions(name).iter().rev() {
        fixture.destroy(name, version.id());
    }
    let killed = fixture.spawn("restore", &["--bandwidth", "4MB"]);
    wait::until_true("a version is restored", COMMAND_DEADLINE, || !fixture.versions(name).is_empty());
    drop(killed);
    assert!(fixture.get(name) == large(23));
    fixture.backup("restore", &[]).expect_success();
    assert_eq!(fixture.describe(name)[..23], expected[..23]);
}

#[test]
fn versions_that_cannot_be_restored_fail_the_run() {
    let fixture = Fixture::start(ClusterOptions::small().secure());
    let (authority, access_key) =
        (fixture.cluster.credentials("authority"), fixture.cluster.scratch_dir("keys").join("team"));
    let [authority, access_key] = [&authority, &access_key].map(|path| path.to_str().unwrap());
    let create_key = ["key", "create", "team", "--authority", authority, "-o", access_key, "--all", "vault/team/"];
    fixture.cluster.run(&create_key).expect_success();
    let as_team =
        |command, options: &[&str]| fixture.backup(command, &[&["--access-key", access_key], options].concat());
    fixture.create_versioned("vault/");
    let name = "vault/team/a";
    let versions = [b"1", b"2", b"3"].map(|bytes| fixture.put_version(name, bytes));
    let expected = fixture.describe(name);
    as_team("create", &["--prefix", "vault/team/"]).expect_success();
    let destroy_all = || versions.map(|version| fixture.destroy(name, version.id()));
    destroy_all();
    assert_stderr_contains(&as_team("restore", &[]).expect_code(1), "--no-versions");
    fixture.backup("restore", &[]).expect_success();
    assert_eq!(fixture.describe(name), expected);

    // A bucket that is in use gets no versioning from the restore of a part.
    let target = fixture.another(ClusterOptions::small());
    target.put("vault/", b"");
    target.put("vault/other", b"");
    assert_stderr_contains(&target.backup("restore", &["--overwrite"]).expect_code(1), "no versioning");
    target.backup("restore", &["--no-versions"]).expect_success();
    assert_eq!((target.get(name), target.settings("vault/").len()), (b"3".to_vec(), 0));

    destroy_all();
    let backup = fixture.lists().remove(0);
    damage_copy(&backup, lines_of(&backup).iter().find(|line| line["key"] == name).unwrap());
    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(1), "--salvage");
    assert!(fixture.versions(name).is_empty());
    assert_stderr_contains(&fixture.backup("restore", &["--salvage"]).expect_code(1), "altered");
    assert_eq!((fixture.get(name), fixture.versions(name).len()), (b"2".to_vec(), 2));
}

#[test]
fn lost_versions_are_reported_and_restored() {
    let (fixture, name) = (Fixture::small(), "vault/a");
    fixture.create_versioned("vault/");
    fixture.set("vault/", ObjectLock, "enabled");
    fixture.put_in_layout(name, &large(1), "1+0");
    let found = fixture.runtime.block_on(fixture.client.look_up(&key(name))).unwrap().unwrap();
    let id = fixture.versions(name)[0].1.id();
    fixture.rename(name, "vault/b");
    let expected = fixture.describe("vault/");
    fixture.backup("create", &[]).expect_success();
    fixture.lock(name, id, LockChange::LegalHold(true));
    let node = &found.node(found.segments()[0].chunks[0].place.unwrap().node).unwrap().name;
    fixture.cluster.kill(node);
    fixture.cluster.wait_nodes(COMMAND_DEADLINE, "dead", &[node]);

    let partial = fixture.backup_at("create", &fixture.directory.with_file_name("partial"), &["--key", name]);
    assert_stderr_contains(&partial.expect_code(5), &format!("was not saved: version {id}"));
    fixture.backup("restore", &[]).expect_success();
    fixture.lock(name, id, LockChange::LegalHold(false));
    assert_eq!(fixture.describe("vault/"), expected);
}
