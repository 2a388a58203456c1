//! Goal: `--keep` never deletes the only copy of a file because of a partial run, a prefix or another cluster.

use std::fs;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions};
use serde_json::{Value, json};

use super::fixture::{Contents, Fixture, assert_stderr_contains, key, large};
use super::format::{damage_copy, lines_of};

#[test]
fn unreadable_file_is_reported_and_its_earlier_version_is_kept() {
    let fixture = Fixture::small();
    fixture.put("a-scratch", b"earlier");
    fixture.backup("create", &[]).expect_success();
    let earlier = fixture.lists().remove(0);
    fixture.put_in_layout("a-scratch", &large(1), "1+0");
    let good = Contents::from([("good-1".into(), large(2)), ("good-2".into(), large(3))]);
    fixture.put_all(&good);
    let found = fixture.runtime.block_on(fixture.client.look_up(&key("a-scratch"))).unwrap().unwrap();
    let node = &found.node(found.segments()[0].chunks[0].place.unwrap().node).unwrap().name;
    fixture.cluster.kill(node);
    fixture.cluster.wait_nodes(COMMAND_DEADLINE, "dead", &[node]);

    let partial = fixture.backup("create", &["--keep", "1", "--json"]).expect_code(5);
    assert_stderr_contains(&partial, "\"a-scratch\" was not saved");
    assert_eq!(partial.json::<Value>()["unsaved"], json!(["a-scratch"]));
    assert_eq!(fixture.saved_contents(), good);
    assert_stderr_contains(&fixture.backup("create", &[]).expect_code(5), "was not saved");
    fixture.backup("prune", &["--keep", "1", "--yes"]).expect_success();
    assert_eq!(fixture.lists().len(), 3);
    assert_stderr_contains(&fixture.backup("verify", &[]).expect_code(5), "a-scratch");

    fixture.cluster.restart_daemons(&[node]);
    fixture.remove_all();
    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(5), "a-scratch");
    fixture.assert_holds(&good);
    fixture.backup("restore", &["--prefix", "good*"]).expect_success();
    assert_stderr_contains(&fixture.backup("restore", &["--key", "a-scratch"]).expect_code(5), "an earlier backup");
    fixture.backup_at("restore", &earlier, &["--key", "a-scratch"]).expect_success();
    assert_eq!(fixture.get("a-scratch"), b"earlier");
    fixture.backup("create", &["--keep", "1"]).expect_success();
    assert_eq!(fixture.lists().len(), 2);
}

#[test]
fn a_directory_refuses_another_cluster_until_it_is_switched() {
    let old = Fixture::small();
    let files = Contents::from([("a".into(), large(1)), ("b".into(), b"small".to_vec())]);
    old.put_all(&files);
    old.backup("create", &["--keep", "1"]).expect_success();
    let new = old.another(ClusterOptions::small());
    let refused = new.backup("create", &["--keep", "1"]).expect_code(1);
    assert_stderr_contains(&refused, &format!("--switch-to {}", new.cluster_id()));
    assert_stderr_contains(&new.backup("create", &["--key", "a"]).expect_code(1), "another cluster");
    assert_stderr_contains(&new.backup("create", &["--switch-to", &old.cluster_id()]).expect_code(1), "--masters");
    new.backup("restore", &[]).expect_success();
    new.assert_holds(&files);

    let switched = new.backup("create", &["--json", "--switch-to", &new.cluster_id()]).expect_success();
    assert!(switched.json::<Value>()["sent_bytes"].as_u64() < Some(10_000), "{switched}");
    new.backup("create", &[]).expect_success();
    assert_stderr_contains(&old.backup("create", &[]).expect_code(1), "another cluster");
    new.backup("verify", &[]).expect_success();
}

#[test]
fn prefix_backup_expires_only_backups_of_the_same_scope() {
    let fixture = Fixture::small();
    for name in ["letters/a", "photos/deleted", "photos/x"] {
        fixture.put(name, name.as_bytes());
    }
    fixture.backup("create", &[]).expect_success();
    fixture.remove("photos/deleted");
    for version in ["1", "2", "3"] {
        fixture.put("photos/x", version.as_bytes());
        fixture.backup("create", &["--prefix", "photos/", "--keep", "1"]).expect_success();
    }
    fixture.backup("create", &["--key", "letters/a", "--keep", "1"]).expect_success();
    let expected = fixture.contents();
    fixture.remove_all();
    assert_stderr_contains(
        &fixture.backup("create", &["--key", "letters/a", "--keep", "1"]).expect_code(3),
        "nothing matches",
    );
    let listed: Vec<Value> = fixture.backup("list", &["--json"]).expect_success().json();
    let (scopes, photos) = (Vec::from_iter(listed.iter().map(|backup| &backup["scope"])), json!({"prefix": "photos/"}));
    assert_eq!(json!(scopes), json!([{"key": "letters/a"}, photos, photos, "all"]));
    assert_eq!(fixture.backup("verify", &["--json"]).expect_success().json::<Value>()["backups"], 4);

    fixture.backup("restore", &[]).expect_success();
    fixture.assert_holds(&expected);
    assert_stderr_contains(&fixture.backup("restore", &["--key", "photos/deleted"]).expect_code(3), "backup list");
    fixture.backup_at("restore", &fixture.lists()[0], &["--key", "photos/deleted"]).expect_success();
}

#[test]
#[ignore = "extends prefix_backup_expires_only_backups_of_the_same_scope"]
fn a_backup_of_restored_masters_is_partial_and_expires_nothing() {
    let fixture = Fixture::small();
    let (cluster, masters) = (&fixture.cluster, fixture.cluster.scratch_dir("backups").join("masters"));
    cluster.run(&["master", "backup", masters.to_str().unwrap()]).expect_success();
    fixture.put("only-in-the-masters", b"small");
    fixture.backup("create", &["--keep", "1"]).expect_success();
    cluster.kill("master-1");
    fs::remove_dir_all(cluster.data("master-1")).unwrap();
    let config = cluster.dir().join("config/master-1.toml");
    cluster
        .run(&["master", "restore", "--config", config.to_str().unwrap(), masters.to_str().unwrap()])
        .expect_success();
    cluster.dev_start("master-1").expect_success();

    assert_stderr_contains(
        &fixture.backup("create", &["--keep", "1"]).expect_code(5),
        "recovery of the masters was still in progress",
    );
    assert_eq!(fixture.lists().len(), 2);
}

#[test]
fn damaged_copy_expires_no_backup_and_is_not_reused() {
    let fixture = Fixture::small();
    for version in 0..3 {
        fixture.put("file", &large(version));
        fixture.backup("create", &[]).expect_success();
    }
    for backup in &fixture.lists()[1..] {
        damage_copy(backup, &lines_of(backup)[1]);
    }
    assert_stderr_contains(&fixture.backup("prune", &["--keep", "1", "--yes"]).expect_success(), "expires no other");
    assert_eq!((fixture.lists().len(), fixture.objects("packs").len()), (3, 3));
    fixture.remove_all();
    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(1), "has been altered");

    fixture.put("file", &large(2));
    assert_stderr_contains(&fixture.backup("create", &[]).expect_success(), "sending its data again");
    assert!(fixture.saved_contents()["file"] == large(2));

    // Each series restores from its own packs.
    let whole = fixture.lists().pop().unwrap();
    damage_copy(&whole, &lines_of(&whole)[1]);
    fixture.backup("create", &["--key", "file"]).expect_success();
    fixture.remove_all();
    fixture.backup("restore", &[]).expect_success();
}
