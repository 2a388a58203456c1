//! Goal: a new file costs few requests, and saving them hides no change by another client.

use cairn_tests::TwoMounts;

use super::request_counts::run_counting;

const CREATES: &str = r#"
import itertools
numbers = itertools.count()

def new_tree(mount):
    """Creates a directory with a file, so that the mount leases it."""
    tree = f"tree{next(numbers)}"
    os.mkdir(f"{mount}/{tree}")
    write(f"{mount}/{tree}/first", b"first")
    return tree

def like_rsync(path):
    assert not os.path.exists(path)
    write(f"{path}.new", b"data", "xb")
    os.utime(f"{path}.new", (1, 1))
    file = os.open(f"{path}.new", os.O_RDONLY)
    os.fchmod(file, 0o640)
    os.close(file)
    os.rename(f"{path}.new", path)

def expect(create, fuse_limit, **expected):
    """Overload and periodic requests only add to a file's requests, so one file with exactly these is enough."""
    for _ in range(100):
        name = f"{new_tree(one)}/file"
        with counted(fuse) as calls, counted(masters) as requests:
            create(f"{one}/{name}")
        # No caller waits for these.
        del requests["LeaseTree"], requests["GetStatus"], requests["GetHealStatus"]
        if requests == collections.Counter(expected) and calls.total() <= fuse_limit:
            return name
    raise AssertionError((requests, calls))

with mounted_with_metrics("-o", "directories") as (one, fuse):
    expect(lambda path: write(path, b"data"), 9, CommitBlob=1)
    expect(lambda path: write(path, b"data", "xb"), 9, ReserveKey=1, CommitBlob=1)
    name = expect(like_rsync, 20, ReserveKey=1, CommitBlob=1, LookUp=1, ChangeNames=1, Rename=1)
    with mounted("-o", "directories") as two:
        found = os.stat(f"{two}/{name}")
        assert (found.st_mode & 0o777, found.st_mtime) == (0o640, 1), found

        def move_file(target):
            write(f"{two}/source", b"data")
            os.rename(f"{two}/source", target)
        def move_directory(target):
            os.rename(f"{two}/{new_tree(two)}", target)
        for create in [lambda path: write(path, b"data"), os.mkdir, move_file, move_directory]:
            # A mount that has delayed another client gets no further lease for a while.
            with mounted("-o", "directories") as holder:
                name = f"{new_tree(holder)}/theirs"
                assert not os.path.exists(f"{holder}/{name}")
                create(f"{two}/{name}")
                assert os.path.exists(f"{holder}/{name}"), create

    # The mount has never seen the names that its own rename brings into the tree.
    put("other/deep/file", b"data")
    tree = new_tree(one)
    os.rename(f"{one}/other", f"{one}/{tree}/moved")
    assert read(f"{one}/{tree}/moved/deep/file") == b"data"
"#;

#[test]
fn s01_creates_need_few_requests_and_other_clients_names_are_found_immediately() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, CREATES);
}
