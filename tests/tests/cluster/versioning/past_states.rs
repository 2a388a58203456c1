//! Goal: a whole bucket returns to an earlier time from its versions alone, with Cairn's commands or with S3 clients.

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, TwoMounts, fuse, tools};

use super::fixture::{BUCKET, Fixture};

/// Stores the tree `vault/books` and a local copy `good`, takes the time `moment`, and lets ransomware run.
const ATTACK: &str = r#"
os.chdir(tempfile.mkdtemp(dir=os.path.dirname(here)))
run("versioning", "vault", "--compliance", "30d", "--yes")
shell("mkdir -p good/books/{empty,private}; cd good/books; chmod 700 private; seq 9999 >a; echo b >b; echo c >private/c")
with mounted("-o", "directories") as tree:
    shell(f"cp -a good/books {tree}/vault/; echo old >{tree}/vault/gone; rm {tree}/vault/gone; sync {tree}/vault")
    moment = f"@{time.time():.3f}"
    until(lambda: time.time() > float(moment[1:]) + 0.01)
    shell(f"chmod -R 777 {tree}/vault/books; touch -d 2001-02-03 {tree}/vault/books/a; sync {tree}/vault")
    shell(f"cd {tree}/vault; echo x >books/a; mv books/b books/b.locked; rm -r books/private books/empty; echo pay >note")

def assert_good(directory: str) -> None:
    shell(f"diff -r good {directory}; [ $(stat -c %a {directory}/books/private) = 700 ]")
    wanted, found = os.stat("good/books/a"), os.stat(f"{directory}/books/a")
    assert (found.st_mode, found.st_mtime_ns) == (wanted.st_mode, wanted.st_mtime_ns), found
"#;

#[test]
fn tree_is_read_and_reverted_without_the_history() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
run("settings", "set", "--history", "off", "--yes")
assert run("ls", "vault/books/?", "--at", moment).split() == ["vault/books/a", "vault/books/b"]
assert run("ls", "-d", "vault/", "--at", moment).split() == ["vault/books/"]
assert run("cat", "vault/books/b", "--at", moment) == "b\n"
assert "keeps no history" in run("ls", "other/*", "--at", moment, code=3)
assert "had no files" in run("get", "-r", "vault", "early", "--at", "versioned:2d")
assert "begins with BUCKET/" in run("ls", "--at", f"versioned:{moment}", code=1)
assert "4294967295" not in run("ls", "-l", "vault/*", "--at", moment)
run("get", "-r", "vault", "got", "--at", moment), assert_good("got")
with mounted("-o", f"directories,prefix=vault/,at={moment}") as past:
    assert_good(past)

assert "--at versioned:@" in run("revert", "-r", "vault", "--at", moment, code=2)
run("revert", "-r", "vault", "--at", moment, "--yes")
with mounted("-o", "directories") as tree:
    assert_good(f"{tree}/vault")
assert "nothing differs" in run("revert", "-r", "vault", "--at", moment, "--yes")
"#;
    mounts.run(&format!("{ATTACK}{script}"));
}

#[test]
fn versions_restore_what_a_purge_has_removed_from_the_history() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
run("rm", "-r", "vault/books", "--purge", "--yes", code=5)
assert "versioned:" in run("revert", "-r", "vault", "--at", moment, code=5)
assert "bucket with versioning" in run("ls", "--at", f"versioned:{moment}", code=1)
run("revert", "vault/books/private/c", "--at", f"versioned:{moment}")
assert run("ls", "-dl", "vault/books/private").startswith("drwx------")
run("undelete", "vault/books/b", "--at", f"versioned:{moment}")
assert stored("vault/books/b") == b"b\n"
assert "record no renames" in run("revert", "-r", "vault", "--at", f"versioned:{moment}", "--yes")
with mounted("-o", "directories") as tree:
    assert_good(f"{tree}/vault")
"#;
    mounts.run(&format!("{ATTACK}{script}"));
}

#[test]
fn last_modified_is_the_time_of_the_version() {
    if !fuse::is_usable() {
        return;
    }
    let mut fixture = Fixture::versioned(ClusterOptions::small().mounted_with_directories());
    let script = "for text in good forged; do echo $text >f; touch -d 2001-02-03 f; sync f; done";
    tools::shell(script, &fixture.cluster.mount_path().join(BUCKET), COMMAND_DEADLINE).expect_success();
    let mut listed = |query| fixture.s3.request("GET", BUCKET, query, &[], b"").unwrap().elements("LastModified");
    let versions = listed(&[("versions", "")]);
    assert!(versions.len() == 2 && versions[0] >= versions[1] && versions[1].as_str() > "2020", "{versions:?}");
    for query in [&[("list-type", "2")], &[("delimiter", "/")]] {
        assert_eq!(listed(query)[0][..19], versions[0][..19]);
    }
    let header = fixture.s3.header(&format!("{BUCKET}/f"), "last-modified").unwrap();
    assert!(header.contains(&format!("{} {}", &versions[0][..4], &versions[0][11..19])), "{header}, {versions:?}");
}
