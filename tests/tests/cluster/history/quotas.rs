//! Goal: one team cannot fill the cluster, and can always free its own quota.

use cairn_tests::TwoMounts;

#[test]
fn s71_full_quota_gives_edquot_and_deleting_frees_it() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
MIB = 1 << 20
write("team-old", os.urandom(MIB))
run("quota", "set", "team-", "--bytes", "10MiB", "--keys", "3")
with mounted("--prefix", "team-") as team:
    size = os.statvfs(team)
    assert (size.f_blocks * size.f_frsize, size.f_bavail * size.f_frsize) == (10 * MIB, 9 * MIB), size

    reserving = os.open(f"{team}/old", os.O_WRONLY)
    fails_with(errno.EDQUOT, os.posix_fallocate, reserving, 0, 11 * MIB)
    fails_with(errno.EDQUOT, os.close, reserving)
    fails_with(errno.EDQUOT, write, f"{team}/small-excess", bytes(9 * MIB + 1))
    endless = os.open(f"{team}/endless", os.O_WRONLY | os.O_CREAT)
    fails_with(errno.EDQUOT, lambda: [os.write(endless, bytes(MIB)) for _ in range(100)])
    with contextlib.suppress(OSError):
        os.close(endless)
    assert run("ls") == "team-old\n"

    write(f"{team}/big", bytes(9 * MIB))
    fails_with(errno.EDQUOT, os.open, f"{team}/more", os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    fails_with(errno.EDQUOT, write, f"{team}/old", b"more", "ab")
    assert "quota exceeded" in run("put", "/etc/passwd", "team-put", code=1)
    write("other", b"another team is not affected")
    fails_with(errno.EDQUOT, os.rename, "other", "team-moved")
    os.rename(f"{team}/big", f"{team}/renamed")

    os.unlink(f"{team}/renamed")
    write(f"{team}/next", bytes(8 * MIB))
    assert "quota exceeded" in run("undelete", "team-renamed", code=1)
    write(f"{team}/next", b"shrunk")

listed = json.loads(run("quota", "list", "--json"))["quotas"][0]
counted = json.loads(run("du", "team", "--json"))
assert (listed["used_bytes"], listed["used_keys"]) == (counted["bytes"], counted["keys"]) and counted["bytes"] == MIB + 6
run("fsck"), run("quota", "remove", "team-"), run("quota", "remove", "team-", code=3)
run("undelete", "team-renamed")
"#,
    );
}
