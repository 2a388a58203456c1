//! Goal: an exclusive create that succeeded has no second winner, and a loser finds the name.

use cairn_tests::{ClusterOptions, DevCluster, TwoMounts, fuse};

use super::cluster_locks::run_python;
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

const ELECTION: &str = r#"
import errno, os, signal, sys
here, there, holder, _, elected = sys.argv[1:]
def is_taken(name):
    while True:
        try:
            with open(f"{there}/{name}", "xb") as file:
                file.write(b"rival")
            return False
        except FileExistsError:
            return True
        except OSError as error:
            assert error.errno in (errno.EHOSTUNREACH, errno.ETIMEDOUT, errno.EBUSY), error

for directory in "before", "burst":
    os.mkdir(f"{here}/{directory}")
held = {"last/lock": open(f"{here}/before/lock", "xb", 0)}
# Enough for the masters to record the last names only by their directory.
held |= {name: open(f"{here}/{name}", "xb", 0) for name in [f"burst/{number}" for number in range(12)]}
os.kill(int(holder), signal.SIGSTOP)
try:
    os.rename(f"{there}/before", f"{there}/after")
    assert is_taken("after/lock")
    os.kill(int(elected), signal.SIGKILL)
    assert is_taken("after/lock") and not is_taken("burst/unrelated")
    os.rename(f"{there}/after", f"{there}/last")
    assert is_taken("last/lock")
    # A heartbeat may have stored this name just before the pause.
    lost = None if is_taken("burst/11") else "burst/11"
finally:
    os.kill(int(holder), signal.SIGCONT)
assert is_taken("last/lock")
for name, file in held.items():
    try:
        with file:
            file.write(b"held")
        assert name != lost
    except FileExistsError:
        assert name == lost
    assert open(f"{there}/{name}", "rb").read() == (b"rival" if name == lost else b"held"), name
"#;

#[test]
fn s02_s94_a_name_has_one_creator_and_the_others_find_it() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(&mounts, LOCK_FILES);
}

#[test]
#[ignore = "extends s02_s94_a_name_has_one_creator_and_the_others_find_it"]
fn s02_names_stay_reserved_through_a_rename_and_an_election() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    let [here, there] = ["here", "there"].map(|name| cluster.mount_with(name, &["-o", "directories"]));
    let elected = cluster.elected();
    run_python(ELECTION, [&here, &there], &cluster.process(&elected).id().to_string());
}
