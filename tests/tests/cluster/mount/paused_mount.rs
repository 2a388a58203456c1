//! Goal: a paused mount blocks only its own programs, and they can be killed.

use cairn_tests::TwoMounts;

const SCRIPT: &str = r#"
def start_reader(name):
    reader = subprocess.Popen(["cat", f"{here}/{name}"], stdout=subprocess.PIPE)
    until(lambda: read(f"/proc/{reader.pid}/wchan").startswith((b"request_wait_answer", b"fuse_")))
    return reader

def is_stopped(thread):
    return b"(stopped)" in read(f"/proc/{here_pid}/task/{thread}/status")

data = os.urandom(300_000)
write("old", data)
os.chdir(there)
os.kill(here_pid, signal.SIGSTOP)
try:
    until(lambda: all(map(is_stopped, os.listdir(f"/proc/{here_pid}/task"))))
    killed = start_reader("missing")
    killed.kill()
    assert killed.wait(60) == -signal.SIGKILL
    waiting = start_reader("old")
    write("new", read("old"))
    assert stored("new") == data
finally:
    os.kill(here_pid, signal.SIGCONT)
assert waiting.communicate()[0] == data
"#;

#[test]
fn paused_mount_blocks_only_its_own_programs() {
    if let Some(mounts) = TwoMounts::start() {
        mounts.run(SCRIPT);
    }
}
