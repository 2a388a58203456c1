//! Goal: no change is lost between a reply and its invalidation, and an open follows symbolic links as they are now.

use cairn_tests::{TwoMounts, fuse};

use super::request_counts::run_counting;

const OVERTAKEN_LISTING: &str = r#"
import ctypes, mmap, platform, select, struct
libc = ctypes.CDLL(None)

def list_around(directory: int, change) -> None:
    """Runs `change` after the mount has replied to the listing, and before the kernel has stored the entries."""
    buffer = mmap.mmap(-1, 1 << 16, mmap.MAP_PRIVATE)
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer))
    faults = libc.syscall({"x86_64": 323, "aarch64": 282}[platform.machine()], os.O_CLOEXEC | os.O_NONBLOCK)
    UFFDIO_API, UFFDIO_REGISTER = 0xC018AA3F, 0xC020AA00
    fcntl.ioctl(faults, UFFDIO_API, struct.pack("3Q", 0xAA, 0, 0))
    fcntl.ioctl(faults, UFFDIO_REGISTER, struct.pack("4Q", address, len(buffer), 1, 0))
    next_page = lambda: libc.getdents64(directory, ctypes.c_void_p(address), len(buffer))
    lister = threading.Thread(target=lambda: list(iter(next_page, 0)))
    lister.start()
    try:
        assert select.select([faults], [], [], 60)[0], "the listing did not begin"
        change()
    finally:
        os.close(faults)
        lister.join()

def look(path: str):
    with contextlib.suppress(FileNotFoundError):
        status = os.lstat(path)
        return status.st_mode, status.st_size, status.st_ino

NAMES = "mode", "size", "removed", "replaced", "renamed", "linked"
for number, options in enumerate([("-o", "directories"), ()]):
    options = *options, "--prefix", f"p{number}/"
    with mounted(*options) as near:
        for name in "marker", *NAMES:
            write(f"{near}/{name}", b"old")
        with mounted(*options) as far:
            marker, directory = os.open(f"{far}/marker", os.O_RDONLY), os.open(far, os.O_RDONLY)
            def change() -> None:
                os.chmod(f"{near}/mode", 0o600)
                write(f"{near}/size", b", more", "ab")
                os.unlink(f"{near}/removed")
                write(f"{near}/next", b"another file")
                os.rename(f"{near}/next", f"{near}/replaced")
                os.rename(f"{near}/renamed", f"{near}/new")
                os.symlink("mode", f"{near}/next")
                os.rename(f"{near}/next", f"{near}/linked")
                # Invalidations keep their order. An older kernel makes those of names wait for the listing.
                os.chmod(f"{near}/marker", 0o600)
                deadline = time.monotonic() + 5
                until(lambda: os.fstat(marker).st_mode & 0o777 == 0o600 or time.monotonic() > deadline)
            try:
                list_around(directory, change)
                for name in NAMES:
                    print(options, name, flush=True)
                    until(lambda: look(f"{far}/{name}") == look(f"{near}/{name}"))
                # The handle rewinds its own cached listing.
                os.lseek(directory, 0, os.SEEK_SET)
                until(lambda: sorted(os.listdir(directory)) == sorted(os.listdir(near)))
            finally:
                os.close(marker), os.close(directory)
"#;

#[test]
fn s34_s50_changes_that_overtake_a_listing_are_not_lost() {
    if !nix::unistd::geteuid().is_root() {
        return fuse::notice("skipped: only root can delay a page fault of the kernel");
    }
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(OVERTAKEN_LISTING);
}

const SWITCHED_LINKS: &str = r#"
def contents(path: str) -> bytes | None:
    with contextlib.suppress(FileNotFoundError):
        return read(path)

def switch(link: str, target: str) -> None:
    os.symlink(target, link + "~")
    os.rename(link + "~", link)

def replace_with_file(path: str, data: bytes) -> None:
    write(path + "~", data)
    os.rename(path + "~", path)

def replace_with_directory(path: str) -> None:
    os.unlink(path)
    os.rename(f"{near}/spare", path)

with mounted("-o", "directories") as near, mounted("-o", "directories") as far:
    for release in "01":
        os.mkdir(f"{near}/{release}")
        write(f"{near}/{release}/version", release.encode())
        write(f"{there}/v{release}", release.encode())
    os.symlink("current", f"{near}/outer")
    os.symlink("0", f"{near}/current"), os.symlink("v0", f"{there}/flat")
    for number in range(1, sized(20, 200)):
        release, data = str(number % 2), b"%d" % (number % 2)
        # Each read also leaves the link in the kernel's cache.
        switch(f"{near}/current", release)
        assert read(f"{far}/outer/version") == data, number
        switch(f"{there}/flat", f"v{release}")
        assert read("flat") == data, number

        os.mkdir(f"{near}/spare")
        write(f"{near}/spare/version", b"directory")
        for path, target, change, expected in [
            ("gone", "0/version", os.unlink, None),
            ("file", "0/version", lambda path: replace_with_file(path, b"file"), b"file"),
            ("directory/version", "0", replace_with_directory, b"directory"),
        ]:
            link = f"{number}{path.partition('/')[0]}"
            os.symlink(target, f"{near}/{link}")
            assert read(f"{far}/{number}{path}") == b"0"
            change(f"{near}/{link}")
            assert contents(f"{far}/{number}{path}") == expected, (number, path)

    held = os.open(f"{far}/current", os.O_PATH | os.O_NOFOLLOW)
    target = os.readlink("", dir_fd=held)
    os.unlink(f"{near}/current")
    assert contents(f"{far}/current/version") is None and os.readlink("", dir_fd=held) == target
    os.close(held)
"#;

#[test]
fn s74_open_follows_links_as_they_are_now() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(SWITCHED_LINKS);
}

const LINK_REQUESTS: &str = r#"
def lookups(action) -> int:
    with counted(masters) as counts:
        action()
    return sum(counts[name] for name in ("FindName", "LookUp", "List", "ListDirectory"))

def examine() -> None:
    assert all(os.readlink(link) == "file" and os.stat(link).st_size == 4 for link in links)

write(f"{there}/file", b"data")
links = [f"link{number}" for number in range(10)]
for link in links:
    os.symlink("file", f"{there}/{link}")

def examine_in_busy_tree() -> int:
    # Another client's change ends a lease, and prevents the next one for a second.
    write(f"{there}/other", b"data")
    return lookups(examine)

examine()
# Only root may see the system calls of all programs. A late watch costs further lookups.
if os.geteuid() == 0:
    until(lambda: examine_in_busy_tree() == 0)
until(lambda: lookups(lambda: [read(link) for link in 10 * links]) <= 10)
"#;

#[test]
fn s74_s121_links_need_no_requests_for_stat_or_under_a_lease() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, LINK_REQUESTS);
}
