//! Goal: symbolic links and extended attributes behave as on a local disk, and travel with their files.

use cairn_tests::TwoMounts;

/// Python helpers for both features.
const HELPERS: &str = r#"
import re, socket, stat, urllib.request

def attributes(path):
    return {name: os.getxattr(path, name, follow_symlinks=False) for name in os.listxattr(path, follow_symlinks=False)}

def described(directory):
    """The target of each link, and the mode, contents and attributes of each file and subdirectory."""
    paths = {name: f"{directory}/{name}" for name in os.listdir(directory)}
    contents = lambda path: described(path) if os.path.isdir(path) else read(path)
    file = lambda path: (os.stat(path).st_mode, contents(path), attributes(path))
    return {name: os.readlink(path) if os.path.islink(path) else file(path) for name, path in paths.items()}

def status(key):
    return json.loads(run("stat", key, "--json"))

def stored_attributes(key):
    return {one["name"]: bytes.fromhex(one["hex"]) for one in status(key).get("xattrs", [])}
"#;

const LINKS: &str = r#"
write("file", b"data")
os.symlink("file", "link")
assert status("link")["link_target"] == "file" and run("ls", "-l", "link").startswith("lrwxrwxrwx")
assert "symbolic link" in run("get", "link", "copy", code=1) and stored("link") == b"file"
for mount in here, there:
    assert os.readlink(f"{mount}/link") == "file" and read(f"{mount}/link") == b"data"
    assert (os.lstat(f"{mount}/link").st_mode, os.lstat(f"{mount}/link").st_size) == (stat.S_IFLNK | 0o777, 4)
    assert {entry.name: entry.is_symlink() for entry in os.scandir(mount)} == {"file": False, "link": True}
fails_with(errno.EEXIST, os.symlink, "other", f"{there}/link")
fails_with(errno.EPERM, os.link, "file", "hard")
longest = b"\xff" * 4095
os.symlink(longest, "long")
assert os.readlink(f"{there}/long".encode()) == longest

os.utime("link", (5, 5), follow_symlinks=False)
os.lchown("link", os.getuid(), os.getgid())
os.rename("link", "moved")
settle()
assert stat.S_ISLNK(os.lstat(f"{there}/moved").st_mode) and os.lstat(f"{there}/moved").st_mtime == 5
with mounted("-o", "umask=077") as masked:
    assert os.readlink(f"{masked}/moved") == "file"

# Both kernels have cached the old target and type.
assert os.readlink(f"{there}/moved") == "file"
os.symlink("new", "next")
os.rename("next", "moved")
until(lambda: os.readlink(f"{there}/moved") == "new")
run("snapshot", "create", "as-link")
number = os.lstat("moved").st_ino
put("moved", b"a file")
until(lambda: not os.path.islink("moved"))
assert read("moved") == b"a file" and os.stat("moved").st_ino != number
run("revert", "moved", "--at", "as-link")
until(lambda: os.path.islink("moved"))
run("recode", "moved", "--layout", "1+1")
run("rm", "moved")
run("undelete", "moved")
assert status("moved")["link_target"] == "new"

# A lock does not join a link that took the name of a new file.
handle = os.open("raced", os.O_RDWR | os.O_CREAT)
os.symlink("new", f"{there}/raced")
fails_with(errno.ESTALE, fcntl.flock, handle, fcntl.LOCK_EX)
fails_with(errno.ESTALE, os.close, handle)
assert status("raced")["link_target"] == "new"

# Appends are not reapplied on a link that replaced their file.
handle = os.open("file", os.O_WRONLY | os.O_APPEND)
os.write(handle, b"more")
os.rename(f"{there}/moved", f"{there}/file")
fails_with(errno.ESTALE, os.close, handle)
assert status("file")["link_target"] == "new"
"#;

const ATTRIBUTES: &str = r#"
write("plain", b"")
fails_with(errno.EOPNOTSUPP, os.setxattr, "plain", "user.a", b"1")
fails_with(errno.EOPNOTSUPP, os.listxattr, "plain")
with mounted("-o", "user_xattr") as one, mounted("-o", "user_xattr") as other:
    a, remote = f"{one}/a", f"{other}/a"
    write(a, b"data")
    assert attributes(remote) == {}
    before = os.stat(a).st_ctime_ns
    os.chmod(a, 0o600)
    os.setxattr(a, "user.a", b"\0\xff", os.XATTR_CREATE)
    assert stored_attributes("a") == {"user.a": b"\0\xff"} and status("a")["mode"] == "0600"
    until(lambda: attributes(remote) == {"user.a": b"\0\xff"})
    until(lambda: os.stat(remote).st_ctime_ns == os.stat(a).st_ctime_ns > before)
    fails_with(errno.EEXIST, os.setxattr, remote, "user.a", b"", os.XATTR_CREATE)
    fails_with(errno.ENODATA, os.setxattr, a, "user.b", b"", os.XATTR_REPLACE)
    fails_with(errno.ENODATA, os.removexattr, a, "user.b")
    fails_with(errno.ENODATA, os.getxattr, a, "user.b")
    fails_with(errno.EINVAL, os.setxattr, a, "user.", b"")
    fails_with(errno.ERANGE, os.setxattr, a, "user." + "n" * 251, b"")
    fails_with(errno.EOPNOTSUPP, os.getxattr, a, "security.selinux")
    fails_with(errno.EOPNOTSUPP, os.setxattr, a, "user.cairn.uuid", b"")
    os.setxattr(a, "user.b", bytes(4096 - 14))
    fails_with(errno.ENOSPC, os.setxattr, a, "user.c", b"")
    os.removexattr(remote, "user.b")
    os.setxattr(remote, "user.a", b"1", os.XATTR_REPLACE)
    until(lambda: os.listxattr(a) == ["user.a"] and os.getxattr(a, "user.a") == b"1")

    # A mount without attributes, and a command, keep them.
    write("a", b"overwritten")
    put("a", b"put")
    with open(a, "ab", buffering=0) as file:
        file.write(b"!")
        os.fsync(file.fileno())
        os.fchmod(file.fileno(), 0o640)
        assert attributes(a) == {"user.a": b"1"}
        os.setxattr(file.fileno(), "user.clean", b"")
        assert stored_attributes("a") == {"user.a": b"1", "user.clean": b""}
        file.write(b"!")
        os.removexattr(file.fileno(), "user.clean")
        assert attributes(a) == {"user.a": b"1"} and "user.clean" in stored_attributes("a")
    assert stored_attributes("a") == {"user.a": b"1"}

    for contents in b"", b"data":
        key = f"new{len(contents)}"
        with open(f"{one}/{key}", "wb", buffering=0) as file:
            file.write(contents)
            os.setxattr(file.fileno(), "user.n", b"2")
            assert attributes(f"{one}/{key}") == {"user.n": b"2"} and stored(key) is None
        assert stored_attributes(key) == {"user.n": b"2"}

    # A lock joins the file that another mount created first, without a commit.
    with open(f"{one}/raced", "wb") as file:
        os.setxattr(file.fileno(), "user.n", b"3")
        write(f"{other}/raced", b"first")
        fcntl.flock(file, fcntl.LOCK_EX)
        assert (stored("raced"), stored_attributes("raced")) == (b"first", {"user.n": b"3"})

    run("snapshot", "create", "with-one")
    os.setxattr(a, "user.a", b"later")
    with mounted("--at", "with-one", "-o", "user_xattr") as past:
        assert attributes(f"{past}/a") == {"user.a": b"1"}
    run("revert", "a", "--at", "with-one")
    run("recode", "a", "--layout", "1+1")
    run("mv", "a", "b")
    run("rm", "b")
    run("undelete", "b")
    settle()
    assert attributes(f"{other}/b") == {"user.a": b"1"}
    os.unlink(f"{other}/b")
    write(f"{other}/b", b"another file")
    assert attributes(f"{other}/b") == stored_attributes("b") == {}
"#;

const COPIES: &str = r#"
source = tempfile.mkdtemp(dir=os.path.dirname(here))
for name, contents in ("small", b"data"), ("empty", b""), ("large", os.urandom(300_000)):
    write(f"{source}/{name}", contents)
    os.setxattr(f"{source}/{name}", "user.name", name.encode())
os.setxattr(f"{source}/small", "user.binary", b"\0\xff")
os.chmod(f"{source}/small", 0o444)
write(f"{source}/bare", b"no attributes")
os.symlink("small", f"{source}/link")
os.symlink("../nowhere", f"{source}/dangling")
os.setxattr(source, "user.top", b"directory")
with mounted("--prefix", "flat/", "-o", "xattrs") as flat:
    shell(f"rsync -aX {source}/ {flat}/; rsync -aX {source}/ {flat}/")
    assert attributes(f"{flat}/empty").keys() == {"user.name", "user.cairn.uuid", "user.cairn.nodes", "user.cairn.health"}
    assert "user.cairn.layout" in attributes(f"{flat}/small") and attributes(f"{flat}/link") == {}

os.makedirs(f"{source}/sub/deep")
os.setxattr(f"{source}/sub", "user.sub", b"directory")
write(f"{source}/sub/deep/file", b"deep")
os.setxattr(f"{source}/sub/deep/file", "user.deep", b"")
os.symlink("deep", f"{source}/sub/link")
expected = described(source)
for prefix, option, command in [
    ("rsync/", "directories,xattrs", "rsync -aX {0}/ {1}/; rsync -aX {0}/ {1}/"),
    ("cp/", "directories", "cp -a --preserve=xattr {0}/. {1}/"),
    ("tar/", "directories", "tar --xattrs -C {0} -c . | tar --xattrs -C {1} -x"),
]:
    with mounted("--prefix", prefix, "-o", option) as one, mounted("--prefix", prefix, "-o", "directories") as other:
        assert shell("exec 2>&1; " + command.format(source, one)) == b"", command
        os.fsync(handle := os.open(one, os.O_RDONLY))
        os.close(handle)
        assert described(other) == expected and attributes(other) == {"user.top": b"directory"}, command
        assert described(one) == expected, command

with mounted("-o", "directories") as one, mounted("-o", "directories") as other:
    run("snapshot", "create", "copied")
    os.rename(f"{one}/tar", f"{one}/moved")
    settle()
    assert described(f"{other}/moved") == expected
    os.removexattr(f"{one}/moved/sub", "user.sub")
    assert attributes(f"{one}/moved/sub") == {}
    until(lambda: os.listxattr(f"{other}/moved/sub") == [])
    put("implied/file", b"")
    os.setxattr(f"{one}/implied", "user.a", b"1")
    assert attributes(f"{other}/implied") == {"user.a": b"1"}
with mounted("--at", "copied", "-o", "directories") as past:
    assert described(f"{past}/tar") == expected

backup = f"{source}.backup"
run("backup", "create", backup, "--prefix", "cp/")
with mounted("--prefix", "cp/", "-o", "directories") as one:
    run("backup", "restore", backup)
    os.setxattr(f"{one}/bare", "user.extra", b"")
    os.removexattr(f"{one}/large", "user.name")
    put("cp/link", b"small")
    put("cp/empty", b"changed")
    os.setxattr(f"{one}/empty", "user.extra", b"")
    run("rm", "cp/small", "cp/dangling"), run("rm", "-r", "cp/sub/")
    report = run("backup", "restore", backup, code=4)
    assert all(f"cp/{name}" in report for name in ("bare", "large", "link", "empty")), report
    run("backup", "restore", backup, "--overwrite")
with mounted("--prefix", "cp/", "-o", "directories") as one:
    assert described(one) == expected
"#;

const COST: &str = r#"
# The socket reserves the port, which the mount can still bind.
reserved = socket.socket()
reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
reserved.bind(("127.0.0.1", 0))
address = f"127.0.0.1:{reserved.getsockname()[1]}"
with mounted("-o", f"user_xattr,http={address}") as path:
    def requests(operation):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        metrics = opener.open(f"http://{address}/metrics").read().decode()
        pattern = rf'cairn_mount_request_duration_seconds_count.*operation="{operation}".* (\d+)'
        return sum(map(int, re.findall(pattern, metrics)))
    for flags in os.O_WRONLY | os.O_CREAT, os.O_RDWR, os.O_WRONLY | os.O_APPEND:
        before = requests("getxattr"), requests("write")
        handle = os.open(f"{path}/written", flags, 0o644)
        for _ in range(200):
            os.write(handle, b"data")
        os.close(handle)
        # A request may be counted after its reply.
        until(lambda: requests("write") >= before[1] + 200)
        counts = requests("getxattr") - before[0], requests("write") - before[1]
        assert counts[0] <= 1 and counts[1] == 200, (flags, counts)
    before = requests("getxattr")
    fails_with(errno.EOPNOTSUPP, os.getxattr, f"{path}/written", "security.other")
    until(lambda: requests("getxattr") > before)
"#;

fn run(script: &str) {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(&format!("{HELPERS}{script}"));
}

#[test]
fn s74_links_are_committed_immediately_and_keep_their_type() {
    run(LINKS);
}

#[test]
fn s75_s76_attributes_are_stored_and_follow_their_file() {
    run(ATTRIBUTES);
}

#[test]
fn s46_s76_copies_and_backups_keep_links_and_attributes() {
    run(COPIES);
}

#[test]
fn s77_writes_cause_no_request_for_attributes() {
    run(COST);
}
