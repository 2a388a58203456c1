//! Goal: programs that need FIFOs, sockets or `link` work on a mount with directories.

use cairn_tests::TwoMounts;

use super::directories::run_on_trees;

const SPECIAL_FILES: &str = r#"
import socket, stat
def modes(directory):
    return {name: stat.filemode(os.lstat(f"{directory}/{name}").st_mode) for name in os.listdir(directory)}

os.umask(0o022)
os.mkdir("run")
os.mkfifo("run/first")
assert shell("echo through >run/first & cat run/first") == b"through\n"
with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as client:
    server.bind("run/socket")
    server.listen()
    # The kernel finds the listener by the inode, which must survive changes from elsewhere.
    os.chmod(f"{two}/run/socket", 0o700)
    until(lambda: modes("run")["socket"] == "srwx------")
    client.connect("run/socket")
os.chmod("run/first", 0o640)
os.rename("run/first", "run/pipe")
expected = {"pipe": "prw-r-----", "socket": "srwx------"}
until(lambda: modes(f"{two}/run") == expected)
fails_with(errno.EPERM, os.mknod, "device", stat.S_IFCHR, os.makedev(1, 3))
with mounted("--prefix", "run/", "-o", "umask=077") as flat:
    assert modes(flat) == {"pipe": "prwx------", "socket": "srwx------"}
    fails_with(errno.EPERM, os.mkfifo, f"{flat}/new")

local = tempfile.mkdtemp(dir=os.path.dirname(here))
assert "prw-r-----" in run("ls", "-l") and '"special":"socket"' in run("ls", "--json")
assert json.loads(run("stat", "run/pipe", "--json"))["special"] == "fifo" and stored("run/pipe") == b""
assert "is a FIFO" in run("get", "run/pipe", f"{local}/pipe", code=1)
run("get", "-r", "run", f"{local}/tree")
run("put", "-r", f"{local}/tree", "copy")
assert modes(f"{local}/tree") == modes("copy") == expected

run("backup", "create", f"{local}/backup", "--prefix", "run/")
inode = os.stat("run/pipe").st_ino
put("run/pipe", b"")
until(lambda: os.path.isfile("run/pipe"))
assert os.stat("run/pipe").st_ino != inode
run("rm", "run/socket", "copy/socket")
run("backup", "restore", f"{local}/backup", "--overwrite")
run("undelete", "copy/socket")
for path in "run/pipe", "run/socket", "copy/socket":
    until(lambda: os.path.exists(path) and stat.filemode(os.lstat(path).st_mode) == expected[os.path.basename(path)])
"#;

const LINKS: &str = r#"
def described(path):
    found = os.lstat(path)
    data = read(path) if os.path.isfile(path) else None
    return found.st_mode, found.st_mtime_ns, found.st_blocks, found.st_nlink, os.listxattr(path), data

with mounted("-o", "directories,hardlinks=copy") as one, mounted("-o", "directories") as two, contextlib.chdir(one):
    shell("""mkdir a; cd a; echo small >small; : >empty; head -c 600000 /dev/urandom >large; mkfifo pipe
             ln -s small link; truncate -s 3M hole sparse; echo end >>sparse; chmod 640 large""")
    os.setxattr("a/small", "user.a", b"1")
    fails_with(errno.EPERM, os.link, f"{two}/a/small", f"{two}/refused")
    shell("cp -al a b")
    for name in os.listdir("a"):
        assert described(f"a/{name}") == described(f"b/{name}") == described(f"{two}/b/{name}"), name
    assert len({str(json.loads(run("stat", key, "--json"))["extents"]) for key in ["a/large", "b/large"]}) == 1
    os.link("a/hole", "hole")
    assert os.stat("hole").st_blocks == 0
    fails_with(errno.EEXIST, os.link, "a/small", "b/large")
    large = read("a/large")
    write("b/small", b"more", "ab")
    os.unlink("a/large")
    assert [stored(key) for key in ["a/small", "b/small", "b/large"]] == [b"small\n", b"small\nmore", large]

    with open("open", "xb", 0) as file:
        file.write(b"so far")
        os.link("open", "linked")
        file.write(b" and later")
    assert [stored("linked"), stored("open")] == [b"so far and later"] * 2
    run("fsck", "--deep")
"#;

#[test]
fn s95_fifos_and_sockets_work_and_keep_their_type() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(&mounts, SPECIAL_FILES);
}

#[test]
fn s96_link_creates_an_independent_file_that_shares_the_data() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(LINKS);
}
