//! Goal: overwriting, renaming, mounting and downloading keep modes, owners and settings.

use cairn_tests::{TwoMounts, fuse};
use nix::unistd::geteuid;

/// Python helpers. The script runs in `tree`, a mount with directories, and `local` is a local directory.
const HELPERS: &str = r#"
import atexit
stack = contextlib.ExitStack()
atexit.register(lambda: (os.chdir("/"), stack.close()))
tree, local = stack.enter_context(mounted("-o", "directories")), stack.enter_context(tempfile.TemporaryDirectory())
os.chdir(tree), os.umask(0o022)

def access(path):
    found = os.stat(path)
    return f"{found.st_mode & 0o7777:o} {found.st_uid}"

def stored_access(key):
    with mounted("-o", "directories") as fresh:
        return access(f"{fresh}/{key}")

def as_user(user, root, script, groups=()):
    """Runs a script in `root` as another user. Returns its output, or None if it fails."""
    done = subprocess.run(["sh", "-ec", script], preexec_fn=lambda: (os.chdir(root), os.setgroups(groups),
        os.setgid(user), os.setuid(user)), capture_output=True, text=True)
    return None if done.returncode else done.stdout
"#;

fn run(script: &str) {
    if !geteuid().is_root() {
        return fuse::notice("skipped, because only root can act as other users");
    }
    if let Some(mounts) = TwoMounts::start() {
        mounts.run(&format!("{HELPERS}{script}"));
    }
}

#[test]
fn commands_keep_the_access_of_what_they_replace() {
    run(r#"
shell(f"""mkdir -p d/private {local}/d/private; echo old | tee d/private/f d/open d/put d/copy
    chmod 2750 d/private; chmod 600 d/private/f d/put d/copy; chown -R 1234 d; sync .
    cd {local}; echo new | tee d/private/f d/open; chmod 640 d/open""")
run("put", f"{local}/d/private/f", "d/put"), put("d/private/", b""), run("put", "-r", f"{local}/d", "d")
run("put", "-r", f"{local}/d", "source"), run("cp", "source/private/f", "d/copy"), run("cp", "-r", "source", "d")
assert '"unchanged":4' in run("cp", "-r", "--json", "source", "d").replace(" ", "")
with mounted("-o", "directories") as fresh:
    found = [access(f"{fresh}/d/{name}") for name in ["put", "copy", "private", "private/f", "open"]]
assert found == ["600 1234", "600 1234", "2750 1234", "600 1234", "640 1234"], found
assert stored("d/put") == stored("d/copy") == stored("d/private/f") == b"new\n"

for command in [["rm"], ["rm", "--purge", "--yes"], ["mv", "s3://source/private/"]]:
    assert "add -r" in run(*command, "s3://d/private/", code=1), command
assert "add -r" in run("mv", "s3://d/private/", "s3://moved/", code=1)
fails_with(errno.ENOTEMPTY, os.unlink, f"{there}/d%2Fprivate%2F")
run("mv", "-r", "s3://d/private/", "s3://moved/")
assert stored_access("moved") == "2750 1234"

run("quota", "set", "s3://d/limited/", "--bytes", "1MiB")
assert 'set one on "e/limited/"' in run("mv", "-r", "d", "e", code=1)
fails_with(errno.EPERM, os.rename, "d", "e")
run("quota", "set", "s3://e/limited/", "--bytes", "1MiB"), run("mv", "-r", "d", "e")

os.chdir(local), os.umask(0o077)
run("get", "source/private/f", "new"), run("get", "-r", "source", "tree")
assert [access(name) for name in ["new", "tree", "tree/private/f"]] == ["600 0", "700 0", "600 0"]
os.umask(0o022), os.chown("new", 1234, 1234), os.chmod("tree/open", 0o666)
run("get", "source/private/f", "new"), run("get", "-r", "source", "tree")
found = [access(name) for name in ["new", "tree/private", "tree/private/f", "tree/open"]]
assert found == ["600 1234", "700 0", "600 0", "640 0"], found

# A user who may write a file, but not give one away, overwrites it in place.
shell(f"""echo old >shared; chown 1234:77 shared; chmod 660 shared
    setpriv --bounding-set -chown,-fowner {cairn} get source/open shared""")
assert read("shared") == b"new\n"
assert access("shared") == "660 1234" and os.stat("shared").st_gid == 77
"#);
}

#[test]
fn s120_modes_of_directories_hold_in_every_view() {
    run(r#"
shell("""mkdir -p ann/docs bob team; echo secret | tee ann/diary ann/docs/note bob/diary team/plan
    chown -R 1234 ann bob; chgrp 77 team; chmod 700 ann; chmod 750 team; sync .""")

with mounted("-o", "directories,allow_other,prefix=ann/") as view:
    assert access(view) == "700 1234"
    assert as_user(1234, view, "cat diary") and not as_user(4321, view, "cat diary")
    os.chmod("ann", 0o755), until(lambda: as_user(4321, view, "cat diary"))
    os.chmod("ann", 0o700), until(lambda: not as_user(4321, view, "cat diary"))
with mounted("-o", "directories,allow_other,prefix=ann/docs/") as view:
    assert as_user(1234, view, "cat note") and not as_user(4321, view, "cat note")

with mounted("-o", "allow_other") as flat:
    os.chmod(flat, 0o777)
    assert "ann%2Fdiary" in shell(f"ls -l {flat}").decode() and "ann%2Fdiary" in as_user(1234, flat, "ls -l")
    assert as_user(1234, flat, "cat ann%2Fdocs%2Fnote") and not as_user(4321, flat, "cat ann%2Fdocs%2Fnote")
    assert as_user(4321, flat, "ls").split() == ["ann%2F", "bob%2F", "bob%2Fdiary", "team%2F"]
    assert as_user(4321, flat, "cat team%2Fplan", [77]) and not as_user(4321, flat, "cat team%2Fplan")
    for script in ["rm -f bob%2Fdiary", "mv bob%2Fdiary mine", "touch own; mv -f own bob%2Fdiary"]:
        assert as_user(4321, flat, script) is None, script
    assert as_user(4321, flat, "cat bob%2Fdiary")
    with mounted("-o", "directories,prefix=bob/") as view:
        os.chmod(view, 0o700)
    until(lambda: not as_user(4321, flat, "cat bob%2Fdiary"))
assert stored_access("bob") == "700 1234"

until(lambda: access("bob") == "700 1234"), os.chmod("bob", 0o755)
with mounted("-o", "directories,allow_other,prefix=bob/") as view:
    assert access(view) == "700 1234", "the root's own mode is the stricter one"
"#);
}
