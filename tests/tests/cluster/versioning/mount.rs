//! Goal: a mount adds versions and delete markers like a gateway, and reports refusals early and with the right errno.

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, fuse, tools, wait};

use super::fixture::{BUCKET, Fixture};

/// Stands for a delete marker among the contents of versions.
const MARKER: &str = "deleted";

fn options() -> ClusterOptions {
    ClusterOptions::small().mounted_with_directories()
}

/// Runs `script` in the bucket's directory. `$LOCAL` is a file name outside the mount.
fn shell(fixture: &Fixture, script: &str) -> CommandOutput {
    let local = fixture.cluster.scratch_dir("local").join("file");
    let script = format!("set -e; export LC_ALL=C; LOCAL='{}'; {script}", local.display());
    tools::shell(&script, &fixture.cluster.mount_path().join(BUCKET), COMMAND_DEADLINE)
}

#[track_caller]
fn assert_fails(fixture: &Fixture, script: &str, error: &str) {
    let output = shell(fixture, script).expect_failure();
    assert!(output.stderr.contains(error), "{script}: {output}");
}

/// Returns the contents of each version of `name`, oldest first.
fn contents(fixture: &mut Fixture, name: &str) -> Vec<String> {
    let versions = fixture.versions(&format!("{BUCKET}/{name}"));
    let read = versions.iter().rev().map(|version| match version.size {
        Some(_) => String::from_utf8(fixture.s3.get_version(&version.path, &version.id).unwrap().body).unwrap(),
        None => MARKER.to_owned(),
    });
    read.collect()
}

#[test]
fn s104_each_command_adds_one_locked_version() {
    if !fuse::is_usable() {
        return;
    }
    let mut fixture = Fixture::locked(options(), Some("COMPLIANCE"));
    let mut expected = Vec::new();
    for (script, added) in [
        ("printf one >$LOCAL; cp $LOCAL f", "one"),
        ("printf two >$LOCAL; cp -f $LOCAL f", "two"),
        ("printf three >$LOCAL; cp -p $LOCAL f", "three"),
        ("/bin/echo -n four >f", "four"),
        ("printf teen >>f", "fourteen"),
        ("truncate -s 3 f; chmod 600 f; touch f; sync f", "fou"),
        ("printf five >g; cp g f", "five"),
        ("mv g f", "five"),
        ("mkdir d; mv f d/f", MARKER),
    ] {
        shell(&fixture, script).expect_success();
        expected.push(added);
        assert_eq!(contents(&mut fixture, "f"), expected, "after {script}");
    }
    assert_eq!(shell(&fixture, "mv d e; rm -r e; ls").expect_success().text(), "");
    for name in ["g", "d/f", "e/f"] {
        assert_eq!(contents(&mut fixture, name), ["five", MARKER], "{name}");
    }
    fixture.s3.put_version("vault/object", b"data").unwrap();
    let set_attribute = |name: &str| format!("python3 -c \"import os; os.setxattr('object', '{name}', b'x')\"");
    shell(&fixture, &set_attribute("user.note")).expect_success();
    assert_fails(&fixture, &set_attribute("user.s3.checksum"), "Operation not permitted");
    assert_fails(&fixture, "cd ..; rm -r vault", "Directory not empty");
    assert_fails(&fixture, "cd ..; mv vault other", "Operation not permitted");
    assert_fails(&fixture, "cd ..; mkdir empty; mv -T empty vault", "Operation not permitted");
    for version in fixture.s3.list_versions(BUCKET, 100).unwrap().iter().filter(|version| version.size.is_some()) {
        let error = fixture.s3.delete_version(&version.path, &version.id, true).unwrap_err();
        assert!(error.to_string().contains("AccessDenied"), "{version:?}: {error}");
    }
    assert_eq!(contents(&mut fixture, "f"), expected);
    fixture.cluster.run(&["fsck"]).expect_success();
}

#[test]
fn s105_write_fails_if_the_kept_version_exceeds_the_quota() {
    const EDQUOT: &str = "Disk quota exceeded";
    if !fuse::is_usable() {
        return;
    }
    let mut fixture = Fixture::locked(options(), None);
    fixture.cluster.run(&["quota", "set", "vault/", "--bytes", "10B"]).expect_success();
    shell(&fixture, "printf 123456 >f; printf 78 >>f").expect_success();
    assert_eq!(contents(&mut fixture, "f"), ["12345678"], "an append replaces an unlocked version");
    // The shell ignores an error from `close`, so it fails only if the write does.
    for script in ["printf abc >f", "truncate -s 3 f", "printf abc 1<>f", "mv f g"] {
        assert_fails(&fixture, script, EDQUOT);
    }
    let id = fixture.versions("vault/f").remove(0).id;
    fixture.s3.set_legal_hold("vault/f", &id, true).unwrap();
    assert_fails(&fixture, "printf 9 >>f", EDQUOT);
    shell(&fixture, "printf ab >f; rm f").expect_success();
    assert_eq!(contents(&mut fixture, "f"), ["12345678", "ab", MARKER]);
    assert_fails(&fixture, "printf c >g", EDQUOT);
    assert_eq!(contents(&mut fixture, "g"), [""], "the new file stays, as on a local disk");
    let empty = fixture.versions("vault/g").remove(0);
    fixture.s3.delete_version(&empty.path, &empty.id, false).unwrap();

    fixture.s3.set_legal_hold("vault/f", &id, false).unwrap();
    for (version, shown) in fixture.versions("vault/f").iter().zip(["ab", "12345678", ""]) {
        fixture.s3.delete_version(&version.path, &version.id, false).unwrap();
        wait::until_true("the mount shows the next version", COMMAND_DEADLINE, || {
            shell(&fixture, "cat f").text() == shown
        });
    }
    shell(&fixture, "cd ..; rmdir vault").expect_success();
}
