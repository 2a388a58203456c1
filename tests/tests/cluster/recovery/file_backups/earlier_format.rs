//! Goal: a backup directory written by an earlier release can be verified, fully restored and used for new backups.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput};
use serde_json::{Value, json};

use super::fixture::{Contents, Fixture, assert_stderr_contains, flip_bit, key, large};
use super::format::{contents_of, lines_of, stream};

#[test]
fn sample_backup_verifies_restores_and_accepts_new_backups() {
    let fixture = Fixture::small();
    let sample = std::path::absolute("formats/2/files").unwrap();
    fs::create_dir(&fixture.directory).unwrap();
    let mut unpack = Command::new("tar");
    unpack.arg("-xJf").arg(sample.with_extension("tar.xz")).arg("-C").arg(&fixture.directory);
    CommandOutput::run(&mut unpack, COMMAND_DEADLINE).expect_success();
    fixture.backup("verify", &[]).expect_success();
    assert_stderr_contains(&fixture.backup("create", &["--keep", "1"]).expect_code(1), "may belong to another cluster");

    fixture.backup("restore", &[]).expect_success();
    let (restored, mut attributes) = (fixture.cluster.scratch_dir("restored"), Vec::new());
    for (name, bytes) in fixture.contents() {
        let found = fixture.runtime.block_on(fixture.client.entry(&key(&name))).unwrap().unwrap().attributes;
        // The sample records the names that a mount shows.
        let name = name.replace('/', "%2F");
        let (length, mode, mtime) = (bytes.len(), found.mode, found.mtime_seconds);
        attributes.push(format!("{name}|{length}|{mode:o}|{}|{}|{mtime}\n", found.uid, found.gid));
        fs::write(restored.join(name), bytes).unwrap();
    }
    assert_eq!(attributes.concat(), fs::read_to_string(sample.with_extension("attributes")).unwrap());
    let mut check = Command::new("sha256sum");
    check.args(["--check", "--strict"]).arg(sample.with_extension("sha256")).current_dir(restored);
    CommandOutput::run(&mut check, COMMAND_DEADLINE).expect_success();

    let continued = fixture.backup("create", &["--keep", "1", "--switch-to", &fixture.cluster_id()]).expect_success();
    let count = || fixture.backup("verify", &["--json"]).expect_success().json::<Value>()["backups"].take();
    assert_eq!(count(), 3);
    let advice = continued.stderr.lines().find_map(|line| line.split_once("run: ")).unwrap().1;
    CommandOutput::run(Command::new("sh").args(["-c", advice]), COMMAND_DEADLINE).expect_success();
    assert_eq!(count(), 1);
}

/// Adds a backup as 0.7.0 wrote it, and returns its list.
fn back_up_as_earlier(fixture: &Fixture, day: u32) -> PathBuf {
    let other = fixture.directory.with_file_name(format!("day-{day}"));
    let created: Value = fixture.backup_at("create", &other, &["--json"]).expect_success().json();
    let backup = PathBuf::from(created["backup"].as_str().unwrap());
    for file in lines_of(&backup) {
        let Some(uuid) = file["uuid"].as_str() else { continue };
        let shard = fixture.directory.join("blobs").join(&uuid[uuid.len() - 2..]);
        fs::create_dir_all(&shard).unwrap();
        fs::write(shard.join(uuid), contents_of(&backup, &stream(&backup, "pieces"), &file)).unwrap();
    }
    let list = fixture.directory.join(format!("keys-2020-01-0{day}T00-00-00.000Z.jsonl"));
    fs::write(&list, stream(&backup, "files")).unwrap();
    list
}

#[test]
fn earlier_directory_is_continued_and_its_damage_blocks_no_other_backup() {
    let fixture = Fixture::small();
    let mut files = Contents::from([("first".into(), large(1)), ("second".into(), b"2".to_vec())]);
    fixture.put_all(&files);
    let intact = back_up_as_earlier(&fixture, 1);
    fixture.put("third", b"3");
    let list = back_up_as_earlier(&fixture, 2);
    assert_stderr_contains(&fixture.backup("prune", &["--keep", "1", "--yes"]).expect_code(1), "nothing was deleted");
    let config = fixture.directory.with_file_name("vault.toml");
    fs::write(config.with_extension("key"), "ab".repeat(32)).unwrap();
    fs::write(&config, "encryption_key = 'vault.key'").unwrap();
    let encrypted = fixture.backup("create", &["--target-config", config.to_str().unwrap()]).expect_code(1);
    assert_stderr_contains(&encrypted, "has backups that are not encrypted");
    assert_stderr_contains(
        &fixture.another(ClusterOptions::small()).backup("create", &[]).expect_code(1),
        "another cluster",
    );

    fs::write(&list, fs::read_to_string(&list).unwrap().replace("\"first\"", "first")).unwrap();
    let verified: Value = fixture.backup("verify", &["--json"]).expect_code(1).json();
    assert_eq!((&verified["damaged_lists"], &verified["blobs"]), (&json!([list]), &json!(2)));
    fixture.remove_all();
    assert_stderr_contains(&fixture.backup("restore", &["--overwrite"]).expect_code(1), intact.to_str().unwrap());
    assert_stderr_contains(&fixture.backup_at("restore", &list, &[]).expect_code(1), "--salvage");
    assert_stderr_contains(&fixture.backup_at("restore", &list, &["--salvage"]).expect_code(1), "the list is damaged");
    assert_eq!(fixture.keys(), ["second", "third"].map(key));
    fixture.remove_all();
    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(5), "restoring an earlier backup");
    fixture.assert_holds(&files);
    fs::remove_file(list).unwrap();

    // One restore reads both formats.
    files.insert("second".into(), large(2));
    fixture.put_all(&files);
    fixture.backup("create", &["--key", "second"]).expect_success();
    fixture.remove_all();
    fixture.backup("restore", &[]).expect_success();
    fixture.assert_holds(&files);
    assert_eq!(fixture.backup("list", &["--json"]).expect_success().json::<Value>()[1]["backup"], json!(intact));

    let text = fs::read_to_string(intact).unwrap();
    let line: Value = serde_json::from_str(text.lines().find(|line| line.contains("\"first\"")).unwrap()).unwrap();
    let uuid = line["uuid"].as_str().unwrap();
    flip_bit(&fixture.directory.join("blobs").join(&uuid[uuid.len() - 2..]).join(uuid), 0);
    assert_stderr_contains(&fixture.backup("verify", &[]).expect_code(1), "\"first\"");
    fixture.remove("first");
    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(1), "the copy is damaged");
}
