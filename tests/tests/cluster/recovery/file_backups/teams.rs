//! Goal: a team backs up and restores its prefix with no rights on other keys.

use std::fs;

use cairn_tests::{ClusterOptions, Machine};

use super::site::{Site, assert_says, key, large};

#[test]
fn a_team_backs_up_and_restores_its_prefix_with_its_own_access_key() {
    let _machine = Machine::shared();
    let site = Site::start(ClusterOptions::small().secure());
    let (authority, access_key) =
        (site.cluster.credentials("authority"), site.cluster.scratch_dir("keys").join("team"));
    let [authority, access_key] = [&authority, &access_key].map(|path| path.to_str().unwrap());
    let rights = ["--read", "team/", "--list", "team/", "--write", "team/"];
    let create_key = ["key", "create", "team", "--authority", authority, "-o", access_key];
    site.cluster.run(&[create_key.as_slice(), &rights].concat()).expect_success();
    let as_team = |command, options: &[&str]| site.backup(command, &[&["--access-key", access_key], options].concat());
    let put_value = |name, value: &'static str| site.runtime.block_on(site.client.put_value(&key(name), value.into()));
    for name in ["team/a", "team/b", "team-secret"] {
        site.put(name, &large(1));
        put_value(name, "saved").unwrap();
    }

    as_team("create", &["--prefix", "team/", "--keep", "1"]).expect_success();
    assert_says(&as_team("create", &[]).expect_code(1), "may not list \"\"");
    assert_eq!(site.saved_contents().keys().collect::<Vec<_>>(), ["team/a", "team/b"]);
    assert!(!fs::read_to_string(&site.lists()[0]).unwrap().contains("secret"));
    site.remove_all();
    put_value("team/a", "changed").unwrap();
    as_team("restore", &["--key", "team/b"]).expect_success();
    assert_eq!(site.keys(), [key("team/b")]);
    as_team("restore", &["--overwrite"]).expect_success();
    assert!(site.get("team/a") == large(1) && site.get("team/b") == large(1));
    assert_eq!(site.runtime.block_on(site.client.get_value(&key("team/a"))).unwrap().unwrap(), "saved");
}
