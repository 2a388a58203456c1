//! Goal: with `hardlinks=copy`, every name gets what a program writes after it has linked the file.

use cairn_tests::TwoMounts;

/// The calls of each unpacker, as `strace` shows them. A local directory is the reference.
const UNPACKERS: &str = r#"
def link() -> None:
    for name in "b", "c":
        os.link("a", name)
        os.stat(name)

def set_attributes(file: int | str) -> None:
    os.chmod(file, 0o640)
    os.utime(file, (7, 7))

def bsdtar(data: bytes) -> None:
    write("a", b"", "xb")
    link()
    with open("c", "wb", 0) as file:
        file.write(data)
        set_attributes(file.fileno())

def rpm(data: bytes) -> None:
    with open("a", "xb", 0) as file:
        link()
        write(os.dup(file.fileno()), data)
        set_attributes(file.fileno())
    os.rename("b", "d")

def cpio(data: bytes) -> None:
    write("a", data)
    set_attributes("a")
    link()

def unsquashfs(data: bytes) -> None:
    with open("a", "wb", 0) as file:
        file.write(data[:2])
        link()
        in_thread(file.write, data[2:])
    os.link("a", "d")
    in_thread(set_attributes, "a")

def lock_file(data: bytes) -> None:
    with open("a", "xb", 0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        link()
        os.unlink("a")
        file.write(data)
        os.fsync(file.fileno())
        os.rename("b", "d")
        os.pwrite(file.fileno(), b"end", 1 << 20)
        set_attributes(file.fileno())

def described(directory: str) -> dict[str, tuple]:
    found = {entry.name: entry.stat() for entry in os.scandir(directory)}
    return {name: (it.st_mode, it.st_mtime, it.st_size, hash(read(f"{directory}/{name}"))) for name, it in found.items()}

local = tempfile.mkdtemp(dir=os.path.dirname(here))
with mounted("-o", "directories,hardlinks=copy") as one, mounted("-o", "directories") as two:
    for unpack in bsdtar, rpm, cpio, unsquashfs, lock_file:
        for data in b"small", os.urandom(300_000):
            name = f"{unpack.__name__}-{len(data)}"
            for root in local, one:
                os.mkdir(f"{root}/{name}")
                with contextlib.chdir(f"{root}/{name}"):
                    unpack(data)
            expected, seen = described(f"{local}/{name}"), described(f"{one}/{name}")
            assert seen == expected, (name, seen, expected)
            until(lambda: described(f"{two}/{name}") == expected)
    run("fsck", "--deep")
"#;

const LIMITS: &str = r#"
with mounted("-o", "directories,hardlinks=copy") as one, contextlib.chdir(one):
    shell(": >a; for name in b deleted replaced remote; do ln a $name; done; rm deleted; : >new; mv new replaced")
    put("remote", b"own")
    os.setxattr("a", "user.a", b"1")
    write("a", b"data")
    assert [stored(key) for key in ["b", "deleted", "replaced", "remote"]] == [b"data", None, b"", b"own"]
    assert os.getxattr("b", "user.a") == b"1"
    shell("ln a c; chmod 700 c; echo >>b")
    assert read("a") == read("c") == b"data" and not os.access("a", os.X_OK), "finished files are independent"

    shell(": >short; ln short long")
    os.truncate("short", 5)
    assert read("long") == bytes(5)

    shell(": >first; ln first second")
    with open("first", "wb", 0) as first, open("second", "wb", 0) as second:
        first.write(b"1")
        second.write(b"2")
        fails_with(errno.ESTALE, first.close)
    assert (stored("first"), stored("second")) == (b"1", b"2")

    with open("temporary", "wb", 0) as file:
        os.link("temporary", "final")
        os.unlink("temporary")
        put("final", b"own")
        file.write(b"late")
        fails_with(errno.ESTALE, file.close)

    run("quota", "set", "limited*", "--bytes", "3B")
    shell(": >free; ln free limited")
    fails_with(errno.EDQUOT, write, "free", b"too much")
"#;

#[test]
fn s103_every_name_gets_the_data_and_attributes_of_an_unpacker() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(UNPACKERS);
}

#[test]
fn s103_links_replace_no_other_data_and_report_failures() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(LIMITS);
}
