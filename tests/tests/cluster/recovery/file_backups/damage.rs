//! Goal: a damaged list or copy is detected, blocks no intact backup, and is never reused.

use std::fs;
use std::process::Stdio;

use cairn_tests::Machine;
use serde_json::{Value, json};

use super::site::{Contents, Site, assert_says, flip_bit, large};

#[test]
fn a_cut_emptied_or_altered_list_is_detected_and_blocks_no_other_backup() {
    let _machine = Machine::shared();
    let site = Site::small();
    let earlier = Contents::from([("first".into(), large(1)), ("second".into(), b"2".to_vec())]);
    site.put_all(&earlier);
    site.backup("create", &[]).expect_success();
    site.put("third", b"3");
    site.backup("create", &[]).expect_success();
    let list = site.lists().remove(1);
    let intact = fs::read_to_string(&list).unwrap();
    let without_last_line = &intact[..=intact.trim_end().rfind('\n').unwrap()];
    for damaged in [without_last_line, "", &intact.replace("third", "thirt"), &intact[..intact.len() - 100]] {
        fs::write(&list, damaged).unwrap();
        let verified: Value = site.backup("verify", &["--json"]).expect_code(1).json();
        assert_eq!((&verified["damaged_lists"], &verified["blobs"]), (&json!([list]), &json!(2)));
    }

    site.remove_all();
    assert_says(&site.backup("restore", &["--overwrite"]).expect_code(1), site.lists()[0].to_str().unwrap());
    assert_says(&site.backup_at("restore", &list, &[]).expect_code(1), "--salvage");
    assert_eq!(site.keys(), []);
    assert_says(&site.backup("restore", &[]).expect_code(5), "restoring an earlier backup");
    site.assert_holds(&earlier);

    site.remove_all();
    fs::write(&list, intact.replace("\"first\"", "first")).unwrap();
    assert_says(&site.backup_at("restore", &list, &["--salvage"]).expect_code(1), "the list is damaged");
    assert_eq!(site.contents().keys().collect::<Vec<_>>(), ["second", "third"]);

    assert_says(&site.backup("create", &["--keep", "1"]).expect_success(), "--keep deleted nothing");
    assert_eq!((site.lists().len(), site.copies().len()), (3, 5));
    site.backup("restore", &[]).expect_success();
    fs::remove_file(list).unwrap();
    site.backup("create", &["--keep", "1"]).expect_success();
    assert_eq!((site.lists().len(), site.copies().len()), (1, 2));
}

#[test]
fn the_next_backup_replaces_a_damaged_copy() {
    let _machine = Machine::shared();
    let site = Site::small();
    site.put("file", &large(1));
    site.backup("create", &[]).expect_success();
    flip_bit(&site.copies()[0], 1000);
    assert_says(&site.backup("verify", &[]).expect_code(1), "\"file\"");
    let (reader, closed_pipe) = std::io::pipe().unwrap();
    drop(reader);
    let mut verify = site.cluster.cairn(&["backup", "verify", site.directory.to_str().unwrap()]);
    let with_closed_pipe = verify.stdout(closed_pipe).stderr(Stdio::null()).status().unwrap();

    let created: Value = site.backup("create", &["--json"]).expect_success().json();
    assert_eq!(created["copied_files"], 1);
    site.backup("verify", &[]).expect_success();
    assert_eq!(with_closed_pipe.code(), Some(1));
}
