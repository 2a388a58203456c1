//! Goal: a directory that another mount moves to another parent stays usable by its new path and from inside.

use cairn_tests::TwoMounts;

use super::directories::run_on_trees;

/// `busy(step)` repeats a call in two threads, so that the kernel's locks for it are nearly always taken.
const QUEUE: &str = r#"
for name in "running", "done", "x", "y":
    os.mkdir(name)

def start_job(name: str) -> None:
    os.makedirs(f"{one}/running/{name}/below")
    os.chdir(f"{one}/running/{name}")
    write("out", b"result")
    write("below/more", b"more")

def renames(name: str) -> None:
    write(f"{one}/x/{name}", b"")
    os.rename(f"{one}/x/{name}", f"{one}/y/{name}")
    os.rename(f"{one}/y/{name}", f"{one}/x/{name}")

def creates(name: str) -> None:
    os.mkdir(f"{one}/running/{name}")
    os.rmdir(f"{one}/running/{name}")

@contextlib.contextmanager
def busy(step: "Callable[[str], None]") -> "Iterator[None]":
    from concurrent.futures import ThreadPoolExecutor
    stop = threading.Event()
    def repeat(name: str) -> None:
        while not stop.is_set():
            step(name)
    with ThreadPoolExecutor(2) as pool:
        repeated = [pool.submit(repeat, name) for name in "ab"]
        try:
            yield
        finally:
            stop.set()
    for result in repeated:
        result.result()
"#;

const BUSY_MOUNT: &str = r#"
for step in renames, creates:
    for number in range(sized(2, 50)):
        start_job(job := f"{step.__name__}-{number}")
        moved, inodes = f"{one}/done/{job}", [os.stat(path).st_ino for path in (".", "below")]
        below, log = os.open("below", os.O_RDONLY), open("log", "ab", 0)
        log.write(b"1")
        os.fsync(log.fileno())
        os.rename(f"{two}/running/{job}", f"{two}/done/{job}")
        with busy(step):
            if number % 2:
                until(lambda: job not in os.listdir(f"{one}/running"))
                # This open would need the kernel's only retry for itself.
                write(f"{moved}/log", b"2", "ab")
            assert read(f"{moved}/out") == b"result" and read(f"{moved}/below/more") == b"more"
        assert [os.stat(f"{moved}/{path}").st_ino for path in (".", "below")] == inodes

        # Both paths lead to one directory, also for cached names and listings.
        for near, far in (".", moved), (moved, "."):
            write(f"{near}/new", b"1")
            assert read(f"{far}/new") == b"1" and "new" in os.listdir(far)
            os.rename(f"{near}/new", f"{near}/below/new")
            assert not os.path.exists(f"{far}/new") and "new" not in os.listdir(far)
            os.unlink(f"{far}/below/new")
            assert os.listdir(below) == ["more"] and not os.path.exists(f"{near}/below/new")
        os.unlink(f"{two}/done/{job}/out")
        until(lambda: not os.path.exists("out") and not os.path.exists(f"{moved}/out"))
        log.close()
        os.close(below)
        assert read(f"{two}/done/{job}/log") == b"12"[: 1 + number % 2]
"#;

const QUIET_MOUNT: &str = r#"
start_job("job")
os.rename(f"{two}/running/job", f"{two}/done/job")
settle()
assert read(f"{one}/done/job/out") == b"result"
assert os.getcwd() == f"{one}/done/job" and os.path.samefile("..", f"{one}/done")

os.makedirs(f"{one}/outer/inner")
os.chdir(f"{one}/outer/inner")
os.rename(f"{two}/outer/inner", f"{two}/inner")
os.rename(f"{two}/outer", f"{two}/inner/outer")
until(lambda: os.listdir() == ["outer"])
assert os.listdir("outer") == []
"#;

#[test]
fn s87_moved_directory_has_its_new_path_while_the_mount_is_busy() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(&mounts, &[QUEUE, BUSY_MOUNT].concat());
}

#[test]
fn s87_working_directory_gets_its_new_path_and_may_contain_its_former_parent() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(&mounts, &[QUEUE, QUIET_MOUNT].concat());
}
