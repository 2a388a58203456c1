//! Goal: `--keep` never deletes the only copy of a file because of a partial run, a prefix or another cluster.

use std::fs;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, Machine};
use serde_json::{Value, json};

use super::site::{Contents, Site, assert_says, files_of, flip_bit, key, large};

#[test]
fn an_unreadable_file_is_named_and_costs_neither_other_files_nor_its_earlier_version() {
    let _machine = Machine::shared();
    let site = Site::small();
    site.put("a-scratch", b"earlier");
    site.backup("create", &[]).expect_success();
    let earlier = site.lists().remove(0);
    site.put_in_layout("a-scratch", &large(1), "1+0");
    let good = Contents::from([("good-1".into(), large(2)), ("good-2".into(), large(3))]);
    site.put_all(&good);
    let found = site.runtime.block_on(site.client.look_up(&key("a-scratch"))).unwrap().unwrap();
    let node = &found.node(found.segments()[0].chunks[0].place.unwrap().node).unwrap().name;
    site.cluster.kill(node);
    site.cluster.wait_nodes(COMMAND_DEADLINE, "dead", &[node]);

    let partial = site.backup("create", &["--keep", "1", "--json"]).expect_code(5);
    assert_says(&partial, "\"a-scratch\" was not saved");
    assert_eq!(partial.json::<Value>()["unsaved"], json!(["a-scratch"]));
    assert!(site.saved_contents() == good);
    site.backup("prune", &["--keep", "1", "--yes"]).expect_success();
    assert_eq!(site.lists().len(), 2);
    assert_says(&site.backup("verify", &[]).expect_code(5), "a-scratch");

    site.cluster.restart_daemons(&[node]);
    site.remove_all();
    assert_says(&site.backup("restore", &[]).expect_code(5), "a-scratch");
    site.assert_holds(&good);
    site.backup("restore", &["--prefix", "good"]).expect_success();
    assert_says(&site.backup("restore", &["--key", "a-scratch"]).expect_code(5), earlier.to_str().unwrap());
    site.backup_at("restore", &earlier, &["--key", "a-scratch"]).expect_success();
    assert_eq!(site.get("a-scratch"), b"earlier");
    site.backup("create", &["--keep", "1"]).expect_success();
    assert_eq!((site.lists().len(), site.copies().len()), (1, 3));
}

#[test]
fn a_directory_refuses_another_cluster_until_it_is_switched() {
    let _machine = Machine::shared();
    let old = Site::small();
    let files = Contents::from([("a".into(), large(1)), ("b".into(), b"small".to_vec())]);
    old.put_all(&files);
    old.backup("create", &["--keep", "1"]).expect_success();
    let new = old.another(ClusterOptions::small());
    let refused = new.backup("create", &["--keep", "1"]).expect_code(1);
    assert_says(&refused, &format!("--switch-to {}", new.cluster_id()));
    fs::remove_file(old.directory.join("cluster")).unwrap();
    assert_says(&new.backup("create", &["--keep", "1"]).expect_code(1), "another cluster");
    assert_says(&new.backup("create", &["--switch-to", &old.cluster_id()]).expect_code(1), "--masters");
    new.backup("restore", &[]).expect_success();
    new.assert_holds(&files);

    let of_old_cluster = old.lists().remove(0);
    new.backup("create", &["--keep", "1", "--switch-to", &new.cluster_id()]).expect_success();
    assert_says(&new.backup("create", &["--keep", "1"]).expect_success(), of_old_cluster.to_str().unwrap());
    assert_eq!((new.lists().len(), new.copies().len()), (2, 4));
    assert_says(&old.backup("create", &[]).expect_code(1), "another cluster");
    fs::remove_file(of_old_cluster).unwrap();
    new.backup("create", &["--keep", "1"]).expect_success();
    assert_eq!((new.lists().len(), new.copies().len()), (1, 2));
    new.backup("verify", &[]).expect_success();
}

#[test]
fn a_backup_of_a_prefix_or_key_expires_only_backups_of_the_same_keys() {
    let _machine = Machine::shared();
    let site = Site::small();
    for name in ["letters/a", "photos/deleted", "photos/x"] {
        site.put(name, name.as_bytes());
    }
    site.backup("create", &[]).expect_success();
    let whole = site.lists().remove(0);
    site.remove("photos/deleted");
    for version in ["1", "2"] {
        site.put("photos/x", version.as_bytes());
        site.backup("create", &["--prefix", "photos/", "--keep", "1"]).expect_success();
    }
    site.backup("create", &["--key", "letters/a", "--keep", "1"]).expect_success();
    let expected = site.contents();
    site.remove_all();
    assert_says(&site.backup("create", &["--key", "letters/a", "--keep", "1"]).expect_code(3), "nothing matches");
    assert_eq!((site.lists().len(), site.copies().len()), (3, 4));

    site.backup("restore", &[]).expect_success();
    site.assert_holds(&expected);
    assert_says(&site.backup("restore", &["--key", "photos/deleted"]).expect_code(3), whole.to_str().unwrap());
}

#[test]
fn a_backup_of_restored_masters_is_partial_and_expires_nothing() {
    let _machine = Machine::shared();
    let site = Site::small();
    let (cluster, masters) = (&site.cluster, site.cluster.scratch_dir("backups").join("masters"));
    cluster.run(&["master", "backup", masters.to_str().unwrap()]).expect_success();
    site.put("only-in-the-masters", b"small");
    site.backup("create", &["--keep", "1"]).expect_success();
    cluster.kill("master-1");
    fs::remove_dir_all(cluster.data("master-1")).unwrap();
    let config = cluster.dir().join("config/master-1.toml");
    cluster
        .run(&["master", "restore", "--config", config.to_str().unwrap(), masters.to_str().unwrap()])
        .expect_success();
    cluster.dev_start("master-1").expect_success();

    assert_says(&site.backup("create", &["--keep", "1"]).expect_code(5), "recovery of the masters was unfinished");
    assert_eq!((site.lists().len(), site.copies().len()), (2, 1));
}

#[test]
fn a_damaged_copy_stops_prune_and_fails_a_restore_that_stores_nothing() {
    let _machine = Machine::shared();
    let site = Site::small();
    for version in 0..2 {
        site.put("file", &large(version));
        site.backup("create", &[]).expect_success();
    }
    flip_bit(&site.copy_of(&files_of(&site.lists()[1])[0]), 80);
    assert_says(&site.backup("prune", &["--keep", "1", "--yes"]).expect_code(1), "nothing was deleted");
    assert_eq!((site.lists().len(), site.copies().len()), (2, 2));
    assert_says(&site.backup("restore", &[]).expect_code(1), "damaged");
}
