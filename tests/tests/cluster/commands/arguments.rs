//! Goal: paths, times and backup targets mean what the user intends, or the command says that they do not.

use std::fs;
use std::time::Duration;

use cairn_tests::{ClusterOptions, DevCluster, ForegroundDaemon, TwoMounts, fuse, wait};

#[test]
fn protections_accept_paths_in_a_mount() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
with mounted("-o", "directories") as tree:
    assert "vault: versioning enabled" in run("versioning", f"{tree}/vault", "--lock", "--yes")
    commands = ["snapshot create s{} --prefix", "snapshot schedule s{} --every 1d --keep 2 --prefix"]
    put("vault/a", b"x"), put("vault-2/a", b"x")
    for command in commands:
        assert "warning" not in run(*command.format(3).split(), f"{tree}/vault")
    assert json.loads(run("snapshot", "schedules", "--json"))["schedules"][0]["prefix"] == "vault/"
    assert "1 version placed" in run("retain", f"{tree}/vault/a", "--hold")
    assert "1 version released" in run("retain", "-r", f"{tree}/vault", "--release")
    assert "year 10000" in run("retain", "vault/a", "--compliance", "@1935000000000", code=2)
    assert "vault/ " in run("quota", "set", f"{tree}/vault", "--keys", "9")
    run("quota", "remove", f"{tree}/vault")
    put("vault/a", b"y"), run("rm", "vault/a")
    assert "vault/" in run("changes", f"{tree}/vault") and "overwritten" in run("versions", f"{tree}/vault/a")
    run("undelete", f"{tree}/vault/a"), run("revert", f"{tree}/vault/a", "--at", "s3")
    assert stored("vault/a") == b"x"

    assert "1 B in" in run("du", f"{tree}/vault-2")
    put(f"{tree}/vault-2/literal", b"12345")
    assert "1 B in" in run("du", f"{tree}/vault-2") and "5 B in" in run("du", f"s3://{tree}/vault-2")
"#,
    );
}

#[test]
fn times_are_accepted_as_date_prints_them() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
put("file", b"old")
second = int(time.time()) + 2
until(lambda: time.time() > second + 1)
run("snapshot", "create", "today"), put("file", b"new")
assert [run("cat", "file", "--at", word) for word in ["now", "today"]] == ["new", "old"]
for os.environ["TZ"] in ["IST-5:30", "<-03>3"]:
    for form in ["", "-R", "'+%b %e %T'", "'+%a %d %b %Y %r %Z'"]:
        printed = shell(f"LC_ALL=C date -d @{second} {form}").decode()
        assert run("cat", "file", "--at", printed) == "old", printed
assert "write UTC or an offset" in run("ls", "--at", "14:05 IST", code=2)

# This hour occurs twice, and the name of the zone selects one.
os.environ["TZ"] = "CET-1CEST,M3.5.0,M10.5.0/3"
for zone, utc in [("CEST", "00:30"), ("CET", "01:30")]:
    run("key", "create", zone.lower(), "--s3", "--all", "", "--expires", f"Sun Oct 25 02:30:00 {zone} 2099")
    assert utc in (listed := run("key", "list")), listed
"#,
    );
}

#[test]
fn backups_into_their_own_cluster_are_refused() {
    const REFUSAL: &str = "is in a mount of the same cluster";
    if !fuse::is_usable() {
        return;
    }
    let [own, other] = [(); 2].map(|()| DevCluster::start(ClusterOptions::small().nodes(1).layout("1+0")));
    let (scratch, config) = (own.scratch_dir("backup"), own.dir().join("config/master-1.toml"));
    let (link, log) = (scratch.join("link"), scratch.join("master.log"));
    std::os::unix::fs::symlink("mounted", &link).unwrap();
    let mount = own.mount_with("tree", &["-o", "directories"]);
    std::os::unix::fs::symlink(mount.path(), scratch.join("mounted")).unwrap();
    own.kill("master-1");
    let setting = format!("[backup]\ndir = '{}/rotating'\nevery = '1s'\n", link.display());
    fs::write(&config, fs::read_to_string(&config).unwrap() + &setting).unwrap();
    let _master = ForegroundDaemon::start(&["master", "--config", config.to_str().unwrap()], &log);
    own.run(&["ready", "--wait"]).expect_success();

    for (cluster, name) in [(&own, "own"), (&other, "other")] {
        for [command, verb] in [["backup", "create"], ["master", "backup"]] {
            let path = mount.path().join(format!("{name}-{command}"));
            let done = cluster.run(&[command, verb, path.to_str().unwrap()]).expect_code(i32::from(name == "own"));
            assert_eq!([done.stderr.contains(REFUSAL), !path.exists()], [name == "own"; 2], "{done}");
        }
    }

    let metadata = mount.path().join("metadata");
    let extract = ["backup", "restore", scratch.to_str().unwrap(), "--metadata-to", metadata.to_str().unwrap()];
    let refused = own.run(&extract).expect_code(1);
    assert!(refused.stderr.contains("is in a Cairn mount") && !metadata.exists(), "{refused}");

    let server = scratch.join("server.toml");
    let port: u16 = own.masters().rsplit(':').next().unwrap().parse().unwrap();
    let target = format!("backup.target = '{}'", mount.path().display());
    fs::write(&server, format!("disks = ['disk']\nbase_port = {}\n{target}", port - 1)).unwrap();
    for file in [&config, &server] {
        let refused = own.run(&["config", "check", file.to_str().unwrap()]).expect_code(2);
        assert!(refused.stderr.contains(REFUSAL), "{refused}");
    }
    let is_reported = || own.run(&["status", "--json"]).text().contains(REFUSAL);
    wait::until_true("the status has the cause", Duration::from_mins(2), is_reported);
    let written = fs::read_dir(mount.path().join("rotating")).map_or(0, Iterator::count);
    assert_eq!(written, 0);
    // The master must not use the mount while the test unmounts it.
    fs::remove_file(scratch.join("mounted")).unwrap();
}
