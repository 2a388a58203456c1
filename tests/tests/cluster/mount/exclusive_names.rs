//! Goal: an exclusive create that succeeded has no second winner, and a loser finds the name.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};

use cairn_tests::{ClusterOptions, DevCluster, Machine, TwoMounts, fuse};

use super::directories::run_on_trees;

const LOCK_FILES: &str = r#"
from concurrent.futures import ThreadPoolExecutor
def create(path):
    return os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY)
def try_lock(path):
    with contextlib.suppress(FileExistsError):
        os.close(create(path))
        return True

for round in range(12):
    holder, rival = (one, two) if round % 2 else (two, one)
    until(lambda: try_lock(f"{holder}/lock"))
    for _ in range(5):
        fails_with(errno.EEXIST, create, f"{rival}/lock")
    os.unlink(f"{holder}/lock")

# The name outlasts the file's first segment, follows its directory, and is freed by a deletion.
os.mkdir("before")
held = create("before/held")
os.write(held, bytes(600_000))
truncated = os.open("before/held", os.O_WRONLY | os.O_TRUNC)
fails_with(errno.EEXIST, create, f"{two}/before/held")
os.rename(f"{two}/before", f"{two}/after")
fails_with(errno.EEXIST, create, f"{two}/after/held")
assert os.listdir(f"{two}/after") == []
os.mkdir(f"{two}/before")
until(lambda: try_lock(f"{two}/before/held"))
fails_with(errno.EEXIST, create, f"{two}/after/held")
os.unlink("after/held")
until(lambda: try_lock(f"{two}/after/held"))
os.close(held)
os.close(truncated)

makers = [lambda path: os.symlink("target", path), os.mkdir, os.mkfifo, os.mknod]
def wins(make, path):
    try:
        make(path)
        return True
    except FileExistsError:
        os.lstat(path)
        return False
with ThreadPoolExecutor(8) as pool:
    for round in range(16):
        pair = makers[round % 4], makers[round // 4]
        assert sum(pool.map(wins, pair, [f"{one}/race{round}", f"{two}/race{round}"])) == 1, round

    # Every other creator waits for the holder's commit.
    write(f"{two}/source", b"renamed")
    makers += [lambda path: write(path, b"+", "ab"), lambda path: os.rename(f"{two}/source", path)]
    for number, (make, expected) in enumerate(zip(makers, [b"held"] * 4 + [b"held+", b"renamed"])):
        with open(f"held{number}", "xb", 0) as file:
            rival = pool.submit(wins, make, f"{two}/held{number}")
            file.write(b"held")
            assert stored(f"held{number}") is None and not rival.done()
        assert rival.result() == (expected != b"held") and stored(f"held{number}") == expected, number
"#;

#[test]
fn s02_s94_a_name_has_one_creator_and_the_others_find_it() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(&mounts, LOCK_FILES);
}

#[test]
fn s02_names_stay_reserved_through_an_election() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    let (here, there, elected) = (cluster.mount("here"), cluster.mount("there"), cluster.elected());
    // Enough for the masters to record some names only by their prefix.
    let names: Vec<String> = (0..20).map(|number| format!("lock{number}")).collect();
    let held: Vec<File> = names.iter().map(|name| File::create_new(here.path().join(name)).unwrap()).collect();
    cluster.kill(&elected);
    for (name, mut file) in names.iter().zip(held).rev() {
        assert_eq!(File::create_new(there.path().join(name)).unwrap_err().kind(), ErrorKind::AlreadyExists, "{name}");
        file.write_all(b"held").and_then(|()| file.sync_all()).unwrap();
        assert_eq!(fs::read(there.path().join(name)).unwrap(), b"held");
    }
}
