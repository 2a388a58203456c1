//! Goal: a team backs up and restores its prefix with no rights on other keys.

use cairn_tests::ClusterOptions;

use super::fixture::{Fixture, assert_stderr_contains, key, large};
use super::format::stream;

#[test]
fn a_team_backs_up_and_restores_its_prefix_with_its_own_access_key() {
    let fixture = Fixture::start(ClusterOptions::small().secure());
    let (authority, access_key) =
        (fixture.cluster.credentials("authority"), fixture.cluster.scratch_dir("keys").join("team"));
    let [authority, access_key] = [&authority, &access_key].map(|path| path.to_str().unwrap());
    let rights = ["--read", "team/", "--list", "team/", "--write", "team/"];
    let create_key = ["key", "create", "team", "--authority", authority, "-o", access_key];
    fixture.cluster.run(&[create_key.as_slice(), &rights].concat()).expect_success();
    let as_team =
        |command, options: &[&str]| fixture.backup(command, &[&["--access-key", access_key], options].concat());
    let put_value =
        |name, value: &'static str| fixture.runtime.block_on(fixture.client.put_value(&key(name), value.into()));
    for name in ["team/a", "team/b", "team-secret"] {
        fixture.put(name, &large(1));
        put_value(name, "saved").unwrap();
    }

    as_team("create", &["--prefix", "team/", "--keep", "1"]).expect_success();
    assert_stderr_contains(&as_team("create", &[]).expect_code(1), "may not list \"\"");
    assert_eq!(fixture.saved_contents().keys().collect::<Vec<_>>(), ["team/a", "team/b"]);
    assert!(!stream(&fixture.lists()[0], "files").contains("secret"));
    fixture.remove_all();
    put_value("team/a", "changed").unwrap();
    as_team("restore", &["--key", "team/b"]).expect_success();
    assert_eq!(fixture.keys(), [key("team/b")]);
    as_team("restore", &["--overwrite"]).expect_success();
    assert!(fixture.get("team/a") == large(1) && fixture.get("team/b") == large(1));
    assert_eq!(fixture.runtime.block_on(fixture.client.get_value(&key("team/a"))).unwrap().unwrap(), "saved");
}
