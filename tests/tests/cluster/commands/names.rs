//! Goal: a name means what the user sees, in every command.

use cairn_tests::{ClusterOptions, DevCluster, TwoMounts};

/// Python helpers. The script runs outside every mount, and `tree` is a mount with directories.
const HELPERS: &str = r#"
import atexit, random, re, shutil
stack = contextlib.ExitStack()
atexit.register(lambda: (os.chdir("/"), stack.close()))
tree = stack.enter_context(mounted("-o", "directories"))
local = stack.enter_context(tempfile.TemporaryDirectory())
os.chdir(local)

def at(directory, *arguments, code=0, input=""):
    """Runs the program in a directory. Returns its output, or after a failure its errors."""
    done = subprocess.run([cairn, *arguments], cwd=directory, input=input, capture_output=True, text=True)
    assert code is None or done.returncode == code, (directory, done)
    return done.stderr if code else done.stdout

def keys(prefix=""):
    listed = [json.loads(line)["key"] for line in at(local, "ls", "--json").splitlines()]
    return [key for key in listed if key.startswith(prefix)]
"#;

#[track_caller]
fn run(script: &str) {
    if let Some(mounts) = TwoMounts::start() {
        mounts.run(&format!("{HELPERS}{script}"));
    }
}

#[test]
fn every_command_reads_every_form_of_a_name() {
    run(include_str!("names/every_command.py"));
}

#[test]
fn commands_choose_the_same_files_as_the_coreutils() {
    run(include_str!("names/coreutils.py"));
}

#[test]
fn printed_names_open_the_listed_files() {
    run(r#"
long = "n" * 300
odd = ["plain", "../../local", "../payroll", "a", "a/b", "a//c", "x%file", "a%2Fb", long, f"{long}-2/f", "-r", "[1]"]
for name in odd:
    put(f"logs/{name}", name.encode())
put("logs%2Fplain", b"hides"), put("payroll", b"other")
expected = sorted(odd)
def results(directory, *arguments):
    return [name for name in at(directory, *arguments).splitlines() if not name.endswith("/")]
for directory, start in [(local, f"{tree}/logs"), (tree, "logs"), (f"{tree}/logs", "."), (f"{tree}/logs/a", "..")]:
    for command in [["find", start, "--type", "f"], ["ls", start], ["ls", f"{start}/*?"]]:
        printed = results(directory, *command)
        assert sorted(read(os.path.join(directory, path)).decode() for path in printed) == expected, (command, printed)
        assert sorted(at(directory, "cat", "--", path) for path in printed) == expected, (command, printed)
assert results(f"{tree}/logs", "ls", "-d", "a*") == ["a%file", "a%2Fb"]

# A flat mount has no path for a long key, nor for one that another key hides.
printed = results(local, "find", f"{here}/logs")
assert sorted(at(local, "cat", path) for path in printed) == expected, printed
assert {f"{here}/logs%2Fa%2Fb", "s3://logs/plain", f"s3://logs/{long}"} < set(printed), printed
assert sorted(at(here, "cat", "--", path) for path in results(here, "ls", "logs/")) == expected

put(f"{tree}/payroll", b"a key that looks like a path")
assert at(local, "ls", "*payroll").splitlines()[0] == f"s3://{tree}/payroll"

at(f"{tree}/logs", "rm", "-r", "a")
assert stored("logs/a") == b"a" and not keys("logs/a/")
"#);
}

#[test]
fn file_goes_into_a_directory() {
    run(r#"
os.mkdir(f"{tree}/private", 0o700), os.symlink("private", f"{tree}/link"), shell(f"sync {tree}")
targets = [(local, "private"), (local, "private/"), (local, f"{tree}/link"), (tree, "private")]
targets.append((f"{tree}/private", "."))
for number, (directory, target) in enumerate(targets):
    write(f"put{number}", b"put"), put(f"in/cp{number}", b"cp"), put(f"in/mv{number}", b"mv")
    at(directory, "put", f"{local}/put{number}", target)
    for command in "cp", "mv":
        at(directory, command, f"s3://in/{command}{number}", target)
    assert all(stored(f"private/{command}{number}") == command.encode() for command in ["put", "cp", "mv"]), target
for directory, target in [(local, "private/"), (local, "new/"), (tree, "private")]:
    assert "DIRECTORY/NAME" in at(directory, "put", "-", target, input="text", code=2)
at(local, "put", "-", "private/", code=4)
assert at(local, "ls", "-dl", "private").startswith("drwx------") and stored("private") is None and not keys("new")
at(f"{tree}/private", "put", f"{local}/put0"), at(f"{tree}/private", "mv", "put0", "..")
assert stored("put0") == b"put" and stored("private/put0") is None
"#);
}

#[test]
fn command_changes_nothing_that_the_path_does_not_show() {
    run(r#"
os.makedirs(f"{tree}/rel/cur"), write(f"{tree}/rel/cur/f", b"old"), shell(f"sync {tree}"), run("snapshot", "create", "s")
with mounted("-o", "directories", "--at", "s") as past, mounted("-o", "directories,ro") as frozen:
    for command in "cat", "rm":
        assert "past state" in at(past, command, "rel/cur/f", code=2)
    assert "read-only" in at(frozen, "rm", "rel/cur/f", code=2) and at(frozen, "cat", "rel/cur/f") == "old"
os.symlink(f"{tree}/rel", "short")
assert "symbolic link" in at(local, "rm", "-r", "short", code=2)
write("report", b"report")
assert "in place of a directory" in at(local, "put", "report", f"{tree}/rel/cur/f/", code=2)
assert "'re*'" in at(local, "changes", "re", code=2)

os.chdir(f"{tree}/rel/cur")
at(local, "mv", "-r", "rel/cur", "rel/old"), put("rel/cur/f", b"new")
until(lambda: read(f"{tree}/rel/cur/f") == b"new")
assert "has moved" in at(".", "rm", "f", code=2)
os.chdir(local)
assert (stored("rel/old/f"), stored("rel/cur/f")) == (b"old", b"new")

os.symlink("rel/old/f", f"{tree}/link"), shell(f"sync {tree}")
at(tree, "cp", "link", "rel/copy"), at(tree, "cp", "rel/cur/f", "link")
assert (stored("rel/copy"), stored("rel/old/f"), os.readlink(f"{tree}/link")) == (b"old", b"new", "rel/old/f")
"#);
}

#[test]
fn rule_that_cannot_match_is_refused() {
    run(r#"
for key in ["site/a", "site-private/a", "team-a/f", "file"]:
    put(key, b"x")
put("empty/", b"")
rules = ["quota set --keys 9", "access-key create --s3 web --all", "queue create q", "backup create saved --prefix"]
snapshots = ["snapshot create s --prefix", "snapshot schedule s --every 1d --keep 2 --yes --prefix"]
for command in rules + snapshots + [f"mount {local} --prefix"]:
    for text in ["/site/", "./site", "https://host/site/"]:
        assert "looks like no key" in at(local, *command.split(), text, code=2), (command, text)
    for text in ["team", "other-"]:
        assert f"{text}/ for the directory, or '{text}*'" in at(local, *command.split(), text, code=2), (command, text)
    assert "ambiguous" in at(f"{tree}/site", *command.split(), "", code=2), command
for command in snapshots:
    for text in ["empty", "missing/"]:
        assert "protect nothing" in at(local, *command.split(), text, code=3), (command, text)
assert "'site*'" in at(local, "mount", local, "-o", "prefix=site", code=2)
assert "No quotas" in run("quota", "list") and "No snapshots" in run("snapshot", "list")

for number, text in enumerate(["empty", "new", "team/"]):
    run("quota", "set", text, "--keys", "9"), run("queue", "create", f"q{number}", text)
    run("access-key", "create", "--s3", f"k{number}", "--all", text)
assert "site* " in run("quota", "set", "site*", "--keys", "9") and "in 2 keys" in run("du", "site*")
run("quota", "remove", "site", code=3), run("quota", "remove", "site*")
assert "'team*'" in run("du", "team", code=3) and "1 B in 1 key" in run("du", "file")
"#);
}

#[test]
fn names_in_the_command_of_a_queue_are_keys() {
    run(r#"
put("work/victim", b"x"), put("victim-2", b"x")
queued = ["victim", "../victim-2", f"{tree}/work/victim", "s3://victim-2", "."]
run("queue", "create", "q", "*", "--settle", "0s", "--attempts", "1")
for key in queued:
    put(key, b"queued")
at(f"{tree}/work", "queue", "run", "q", "--until-empty", "--", "sh", "-c", f'{cairn} rm "$CAIRN_KEY"')
assert keys() == ["victim-2", "work/victim"], keys()
"#);
}

#[test]
fn path_selects_its_cluster_or_changes_nothing() {
    let other = DevCluster::start(ClusterOptions::small().nodes(1).layout("1+0"));
    let script = r#"
own = os.environ.pop("CAIRN_MASTERS")
os.environ["XDG_CONFIG_HOME"] = local
os.mkdir("cairn"), write("cairn/cairn.toml", f"masters = '{other}'".encode())
put("data/f", b"precious"), os.mkdir(f"{tree}/data"), write(f"{tree}/data/f", b"scratch")
for option in [["--masters", other], ["--config", f"{local}/cairn/cairn.toml"]]:
    assert "nothing was changed" in at(tree, "rm", "-r", "--purge", "--yes", "data", *option, code=2)
assert "another argument" in at(tree, "mv", "s3://data/f", "moved", code=2)
assert at(tree, "cat", "data/f", "--masters", own.replace("127.0.0.1", "localhost")) == "scratch"
assert at(tree, "cat", "s3://data/f") == "precious"
assert "--prefix s3://" in at(tree, "snapshot", "create", "s", code=2)
at(tree, "snapshot", "create", "s", "--prefix", "s3://"), at(tree, "snapshot", "create", "s", "--prefix", ".")
step = at(tree, "queue", "create", "q", "data").split("with: cairn ")[1].replace("-- COMMAND", "--until-empty -- true")
at(tree, *step.split())
at(tree, "rm", "-r", "data")
until(lambda: os.listdir(tree) == [])
assert keys() == ["data/f"]
"#;
    run(&format!("other = {:?}\n{script}", other.masters()));
}
