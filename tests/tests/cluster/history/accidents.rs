//! Goal: one command reverses an accident, and neither it nor a recipe of the manual harms other data.

use cairn_tests::binary::workspace_root;
use cairn_tests::{TwoMounts, tools};

use super::trees::TREES;

/// Python helpers for a project with a Git repository, a SQLite database and a log.
const PROJECTS: &str = r#"
import re, sqlite3
from collections.abc import Callable, Iterator
os.environ.update(GIT_CONFIG_GLOBAL="/dev/null", GIT_CONFIG_SYSTEM="/dev/null", GIT_OPTIONAL_LOCKS="0")
local = stack.enter_context(tempfile.TemporaryDirectory())
shell(f"""cd {local}; mkdir -p sample/src/empty wrong/new wrong/src/link; cd sample; mkdir -m 700 src/private
    echo text | tee notes.txt src/a src/private/key; ln -s a src/link; git init -q --template= -b main .; git add .
    git -c user.name=a -c user.email=a@b -c maintenance.auto=false commit -qm first
    cd ../wrong; echo something else | tee src/a src/private src/link/file new/file""")

def files(root: str) -> dict:
    """The state of a tree, without the times of directories and the contents of live files."""
    return {path: file[2] if "/live" in path else file[:-1] if stat.S_ISDIR(file[2]) else file
            for path, file in (state(root) or {}).items() if "/live.db-" not in path}

def undo(*arguments: str, code: int = 0) -> str:
    return run("undo", *arguments, "--yes", code=code)

def printed(text: str, label: str) -> list[str]:
    return shlex.split(text.split(label)[1].splitlines()[0])[1:]

class Project:
    def __init__(self, root: str, mode: str = "delete") -> None:
        self.root, self.rows = root, 0
        shell(f"cp -r {local}/sample {root}; touch {root}/live.log")
        shell(f"sqlite3 {root}/live.db 'pragma journal_mode = {mode}; create table t(x)'")

    @contextlib.contextmanager
    def live(self) -> Iterator[Callable[[], None]]:
        """Writes rows and lines until the block ends or the files vanish. Yields a call that awaits one more."""
        stop = threading.Event()
        def work() -> None:
            with contextlib.suppress(OSError, sqlite3.Error), open(f"{self.root}/live.log", "ab", 0) as log:
                with contextlib.closing(sqlite3.connect(f"{self.root}/live.db", isolation_level=None)) as database:
                    while not stop.wait(0.2):
                        database.execute("insert into t values (1)"), log.write(b"line\n"), os.fsync(log)
                        self.rows += 1
        def advance() -> None:
            goal = self.rows + 1
            until(lambda: self.rows >= goal)
        writer = threading.Thread(target=work, daemon=True)
        writer.start(), advance()
        yield advance
        stop.set(), writer.join()

    def check(self, expected: dict, rows: int) -> None:
        until(lambda: files(self.root) == expected)
        shell(f"git -C {self.root} fsck --strict")
        verdict, count = shell(f"sqlite3 {self.root}/live.db 'pragma integrity_check; select count(*) from t'").split()
        lines = read(f"{self.root}/live.log").count(b"line\n")
        assert verdict == b"ok" and min(int(count), lines) >= rows, (verdict, count, lines, rows)
        self.rows = rows
"#;

#[track_caller]
pub(super) fn run(script: &str) {
    for program in ["git", "rsync", "sqlite3"] {
        tools::assert_installed(program);
    }
    if let Some(mounts) = TwoMounts::start() {
        mounts.run(&format!("{TREES}{PROJECTS}{script}"));
    }
}

#[test]
fn undo_reverses_accidents_beside_a_live_database_and_log() {
    run(r#"
accidents = ["rm -rf src .git", f"rsync -a --delete --exclude 'live*' --exclude notes.txt {local}/wrong/ .",
             "mv src notes.txt .git/", "chmod -Rf 777 . || true"]
projects = [Project(f"p{number}") for number in range(len(accidents))]
for project, accident in zip(projects, accidents):
    expected = files(project.root)
    with project.live() as advance:
        write(f"{project.root}/notes.txt", b"wanted")
        expected |= files(f"{project.root}/notes.txt")
        shell(f"cd {project.root}; {accident}"), advance()
        number = re.search(r"to resume: .*--change (\d+)", confirm(project.root))[1]
        shell(f"echo later > {project.root}/later"), advance()
        assert "already undone" in undo(project.root, "--change", number)
    assert shell(f"cat {project.root}/later; rm {project.root}/later") == b"later\n"
    project.check(expected, project.rows)
"#);
}

#[test]
fn recipes_of_the_manual_keep_the_data() {
    let read = |name| std::fs::read_to_string(workspace_root().join("fs/docs").join(name)).unwrap();
    // A scenario of the manual runs the sections on versioning.
    let page = read("undo.md") + read("snapshots.md").split_once("## Keep and lock versions").unwrap().0;
    let script = r##"
sections = {text.splitlines()[0]: re.findall(r"```\w+\n(.*?)```", text, re.S) for text in re.split(r"\n#+ ", "\n" + page)[1:]}
def recipe(title: str, **values: str) -> str:
    lines = "".join(block for block in sections.pop(title) if "cairn " in block).replace("/mnt/cairn", tree)
    for old, new in values.items():
        lines = lines.replace(old, new)
    return shell(f'cd /; cairn() {{ "{cairn}" "$@"; }}\n{lines}').decode()

project = Project("project")
expected = files("project")
with project.live():
    rows = project.rows
    # A new journal can keep the directory from being removed.
    shell("rm -rf project || true")
recipe("Undo an accident"), project.check(expected, rows)

assert " rm " in recipe("Find out who changed a file")

with project.live():
    os.unlink("project/notes.txt"), recipe("Bring back single files")
    until(lambda: os.path.exists("project/notes.txt"))
    point = change("true")
    write("project/notes.txt", b"broken")
    read_at = {" notes.txt": " project/notes.txt", "2h": point, "mkdir": "exit; "}
    assert "text\n" in recipe("Read an earlier version", **read_at)
    with mounted("-o", "directories", "--at", point) as past:
        assert read(f"{past}/project/notes.txt") == b"text\n"
    rows, point = project.rows, change("true")
project.check(expected, project.rows)

change("rm -rf project/.git; echo new > project/new")
recipe("Return a tree to an earlier state", **{"point:5210": point, "# shows": "|| test $? = 2 #"})
project.check(expected, rows)
recipe("Copy a tree", **{"datasets/2026": "project", " notes.txt": " project/notes.txt", "14:05": point, "2h": point})
for copy in ["work/trial/notes.txt", "project-before/notes.txt", "notes-old.txt"]:
    assert stored(copy) == read("project/notes.txt"), copy
recipe("Keep snapshots, copies and locked versions"), project.check(expected, rows)
recipe("Delete permanently"), run("undo", "project", code=3), run("versions", "project/live.db", code=3)

project = Project("locked")
expected, listed = files("locked"), lambda: re.findall(r"daily-[\w-]+", run("snapshot", "list"))
with project.live():
    rows = project.rows
    recipe("Schedule and lock snapshots"), until(listed)
run("rm", "-r", "locked", "--purge", "--yes", code=5), run("snapshot", "delete", min(listed()), "--yes", code=1)
until(lambda: not os.path.exists("locked"))
run("revert", "-r", "locked", "--at", min(listed()), "--yes"), project.check(expected, rows)
assert not any(sections.values()), "a recipe has no test"
"##;
    run(&format!("page = {}{script}", serde_json::Value::from(page)));
}

#[test]
fn database_returns_only_with_the_journals_that_fit() {
    run(r#"
query = lambda key: shell(f"cd $(mktemp -dp {local}); {cairn} get -r {key} copy >&2; sqlite3 copy/db 'select count(*) from t'")
change("mkdir a; sqlite3 a/db 'create table t(x); insert into t values (1)'; echo text | tee a/trip a/trip-journal")
for accident in ["rm a/trip-journal", "rm -r a"]:
    until(lambda: os.path.exists("a/trip-journal")), change(accident)
    assert "a/db-journal is an outdated journal" in run("undelete", "-r", "a", "--since", "10m", "--yes")
    assert keys("a/?*") == ["a/db", "a/trip", "a/trip-journal"] and query("a") == b"1\n"

for root, cure in [("b", ["undo"]), ("c", ["undelete", "-r"])]:
    os.mkdir(root)
    with contextlib.closing(sqlite3.connect(f"{root}/db")) as database:
        database.executescript("pragma journal_mode = wal; create table t(x); insert into t values (1)")
        change(f"rm {root}/db-wal {root}/db-shm {root}/db")
    run(*cure, root, "--yes")
    assert query(root) == b"1\n", "the row is only in the write-ahead log"
"#);
}

#[test]
fn undo_keeps_later_work_resumes_and_can_be_undone() {
    run(r#"
change("mkdir -m 700 d d/sub d2; echo old | tee d/a d/b d/c d/sub/e d2/f")
os.chdir("d/sub"), shell(f"rm -r {tree}/d {tree}/d2/f"), shell(f"mkdir {tree}/d; echo new > {tree}/d/a")
number = str(output("changes", f"{tree}/d", "--program", "rm")[0]["change"])
preview = subprocess.run([cairn, "undo", "..", "--change", number], env={}, capture_output=True, text=True)
assert preview.returncode == 2 and "../a (conflict" in preview.stdout and "d2" not in preview.stdout, preview
os.chdir("/")
assert keys("d/?*") == ["d/a"]

def at_the_question(act: Callable[[], None]) -> int:
    keyboard, terminal = pty.openpty()
    process, shown = subprocess.Popen([cairn, "undo", "d", "--change", number], stdin=terminal, stderr=terminal), b""
    os.close(terminal)
    while b"[y/N]" not in shown:
        shown += os.read(keyboard, 4096)
    act(), os.write(keyboard, b"y\n")
    with contextlib.suppress(OSError):
        while os.read(keyboard, 4096):
            pass
    return process.wait()

# The quota stops the undo halfway.
run("quota", "set", "d/sub/", "--keys", "1")
assert at_the_question(lambda: put("d/b", b"new\n")) == 5
contents = lambda: [stored(f"d/{name}") for name in ["a", "b", "c", "sub/e"]]
assert contents() == [b"new\n", b"new\n", b"old\n", None]
has_mode(f"{tree}/d", 0o700), run("quota", "set", "d/sub/", "--keys", "9"), put("d/c", b"edit")
apply = printed(preview.stdout, "to apply:")
assert "skipped 2 conflicts" in run(*apply, code=5)
forced = run(*apply, "--overwrite")
assert contents() == [b"old\n", b"old\n", b"edit", b"old\n"]
back = run(*printed(forced, "to undo:"))
assert contents() == [b"new\n", b"new\n", b"edit", b"old\n"]
run(*printed(back, "to undo:"))
assert stored("d/a") == b"old\n" and stored("d2/f") is None
run("undo", "d", "--change", "1", code=3), run("undo", "/nowhere", code=3)
"#);
}

#[test]
fn undo_of_a_change_without_an_effect_names_undelete() {
    run(r#"
change("mkdir d; echo old > d/old"), change("rm d/old")
change("python3 -c 'import os; os.symlink(\"target\", \"d/brief\"); os.remove(\"d/brief\")'")
listed = json.loads(run("undo", "d", "--all", "--json", code=2).splitlines()[0])["changes"]
[number] = [str(one["change"]) for one in listed if not one["counts"]]
advice = printed(undo("d", "--all", "--change", number), "created and deleted:")
run(*[word.replace("KEY", "d/brief") for word in advice])
assert {"d/brief", "d/old"} & set(keys("d/*")) == {"d/brief"}
"#);
}

#[test]
#[ignore = "extends undo_reverses_accidents_beside_a_live_database_and_log"]
fn undo_moves_files_back_with_their_later_contents() {
    run(r#"
change("mkdir thesis project a b s x; for f in thesis/1 a/f b/f s/1 s/2 x/1 x/2; do echo $f > $f; done")
for place in ["project", "thesis"]:
    change("mv thesis project/")
    number = re.search(r"--change (\d+)", run("undo", place, code=2))[1]
    change(f"echo more >> project/thesis/1; touch project/thesis/{place}")
    undo(place, "--change", number)
    until(lambda: os.path.exists(f"thesis/{place}") and not os.path.exists("project/thesis"))
    assert "already undone" in undo(place, "--change", number)
assert stored("thesis/1") == b"thesis/1\nmore\nmore\n"

change("mv a/f b/f")
done = confirm("a")
assert (stored("a/f"), stored("b/f")) == (b"a/f\n", b"b/f\n") and "already undone" in run(*printed(done, "to resume:"))
run(*printed(done, "to undo:"))
assert (stored("a/f"), stored("b/f")) == (None, b"a/f\n")
put("a/f", b"taken"), undo("a", code=2), run(*printed(done, "to resume:"), code=5)
assert (stored("a/f"), stored("b/f")) == (b"taken", b"a/f\n")

for place, accident in [("s", "mv 1 t; mv 2 1; mv t 2"), ("x", "for f in *; do echo ruined > $f; mv $f $f.locked; done")]:
    expected = files(place)
    change(f"cd {place}; echo | xargs bash -c '{accident}'"), confirm(place), until(lambda: files(place) == expected)
"#);
}

#[test]
#[ignore = "extends undo_reverses_accidents_beside_a_live_database_and_log"]
fn revert_returns_files_across_the_border_of_its_tree() {
    run(r#"
good = change("mkdir -p project/out; mkdir -m 700 thesis; echo old | tee thesis/{1,2} project/{out/f,edited}")
names, revert = keys("*"), ["revert", "-r", "project", "--yes", "--at"]
change("mv thesis project/; sed -i s/old/new/ project/thesis/2; mv project/{out,edited} .; echo new > edited")
put("thesis/1", b"taken")
assert "moved here from thesis/1" in run(*revert, good, code=5) and stored("project/thesis/2")
run("rm", "thesis/1")
assert "project/thesis/1 -> thesis/1" in run("revert", "-r", "project", "--at", good, code=2)
done = run(*revert, good)
assert keys("*") == ["edited", *names] and stored("edited") == stored("thesis/2") == b"new\n"
assert stored("project/edited") == stored("project/out/f") == b"old\n" and "nothing differs" in run(*revert, good)
has_mode("thesis", 0o700), run(*printed(done, "to undo:"))
assert keys("*[!/]") == ["edited", "out/f", "project/thesis/1", "project/thesis/2"]

run(*revert, good), run("snapshot", "create", "kept"), run("mv", "-r", "thesis/", "project/thesis/")
run("settings", "set", "--history", "off"), run(*revert, "kept")
assert keys("*thesis/?") == ["thesis/1", "thesis/2"]
run("mv", "-r", "thesis/", "project/thesis/"), run(*revert, "kept", "--ignore-moves")
assert "thesis" not in run("ls")

run("snapshot", "create", "part", "--prefix", "project/"), put("outside", b"text")
put("outside", b"text"), until(lambda: len(run("versions", "outside", "--json").splitlines()) == 1)
run("settings", "set", "--history", "1d"), run("mv", "outside", "project/inside")
assert "before the history begins" in run(*revert, "part") and stored("outside") == b"text"
"#);
}
