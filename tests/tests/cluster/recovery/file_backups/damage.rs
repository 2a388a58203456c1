//! Goal: a damaged list or copy is detected, blocks no intact backup, and is never reused.

use std::fs;
use std::process::Stdio;

use serde_json::{Value, json};

use super::fixture::{Contents, Fixture, assert_stderr_contains, flip_bit, large};

#[test]
fn damaged_list_is_detected_and_blocks_no_other_backup() {
    let fixture = Fixture::small();
    let earlier = Contents::from([("first".into(), large(1)), ("second".into(), b"2".to_vec())]);
    fixture.put_all(&earlier);
    fixture.backup("create", &[]).expect_success();
    fixture.put("third", b"3");
    fixture.backup("create", &[]).expect_success();
    let list = fixture.lists().remove(1);
    let intact = fs::read_to_string(&list).unwrap();
    let without_last_line = &intact[..=intact.trim_end().rfind('\n').unwrap()];
    for damaged in [without_last_line, "", &intact.replace("third", "thirt"), &intact[..intact.len() - 100]] {
        fs::write(&list, damaged).unwrap();
        let verified: Value = fixture.backup("verify", &["--json"]).expect_code(1).json();
        assert_eq!((&verified["damaged_lists"], &verified["blobs"]), (&json!([list]), &json!(2)));
    }

    fixture.remove_all();
    assert_stderr_contains(
        &fixture.backup("restore", &["--overwrite"]).expect_code(1),
        fixture.lists()[0].to_str().unwrap(),
    );
    assert_stderr_contains(&fixture.backup_at("restore", &list, &[]).expect_code(1), "--salvage");
    assert_eq!(fixture.keys(), []);
    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(5), "restoring an earlier backup");
    fixture.assert_holds(&earlier);

    fixture.remove_all();
    fs::write(&list, intact.replace("\"first\"", "first")).unwrap();
    assert_stderr_contains(&fixture.backup_at("restore", &list, &["--salvage"]).expect_code(1), "the list is damaged");
    assert_eq!(fixture.contents().keys().collect::<Vec<_>>(), ["second", "third"]);

    assert_stderr_contains(&fixture.backup("create", &["--keep", "1"]).expect_success(), "--keep deleted nothing");
    assert_eq!((fixture.lists().len(), fixture.copies().len()), (3, 5));
    fixture.backup("restore", &[]).expect_success();
    fs::remove_file(list).unwrap();
    fixture.backup("create", &["--keep", "1"]).expect_success();
    assert_eq!((fixture.lists().len(), fixture.copies().len()), (1, 2));
}

#[test]
fn the_next_backup_replaces_a_damaged_copy() {
    let fixture = Fixture::small();
    fixture.put("file", &large(1));
    fixture.backup("create", &[]).expect_success();
    flip_bit(&fixture.copies()[0], 1000);
    assert_stderr_contains(&fixture.backup("verify", &[]).expect_code(1), "\"file\"");
    let (reader, closed_pipe) = std::io::pipe().unwrap();
    drop(reader);
    let mut verify = fixture.cluster.cairn(&["backup", "verify", fixture.directory.to_str().unwrap()]);
    let with_closed_pipe = verify.stdout(closed_pipe).stderr(Stdio::null()).status().unwrap();

    let created: Value = fixture.backup("create", &["--json"]).expect_success().json();
    assert_eq!(created["copied_files"], 1);
    fixture.backup("verify", &[]).expect_success();
    assert_eq!(with_closed_pipe.code(), Some(1));
}
