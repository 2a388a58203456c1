//! Goal: after `settle`, a test can assert on any mount and on the nodes' reports without polling.

use cairn_tests::TwoMounts;

#[test]
fn settled_cluster_shows_deferred_changes_and_new_chunks() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
write("old", b"1")
assert os.listdir(there) == ["old"] and os.stat(f"{there}/old").st_size == 1
with mounted("-o", "ro"):
    put("large", os.urandom(1 << 20))
    os.utime("old", (5, 5))
    os.rename("old", "new")
    settle()
assert sorted(os.listdir(here)) == sorted(os.listdir(there)) == ["large", "new"]
assert os.stat(f"{there}/new").st_mtime == 5
assert [node["stored_chunks"] for node in json.loads(run("node", "list", "--json"))] == [1, 1, 1]

# `settle` relies on the masters granting the locks of deleted files.
with open("large") as ours, open(f"{there}/large") as theirs:
    shell("rm large; sync .")
    fcntl.flock(ours, fcntl.LOCK_SH)
    fails_with(errno.EAGAIN, fcntl.flock, theirs, fcntl.LOCK_EX | fcntl.LOCK_NB)
"#,
    );
}
