//! Goal: `cairn undo` reverses everything that one command did in a place, and nothing else.

use cairn_tests::TwoMounts;

use super::accidents;

/// Python helpers for two users, each with a mount of its own. Without root, both are the current user.
const USERS: &str = r#"
import pwd, random, shutil
is_root = os.geteuid() == 0
# Other users must be able to reach the mounts.
shared = tempfile.mkdtemp()
stack.callback(shutil.rmtree, shared), os.chmod(shared, 0o755), os.chmod(local, 0o755)
here = f"{shared}/here"
mounts = [stack.enter_context(mounted("-o", "directories" + ",allow_other" * is_root)) for _ in range(2)]
users = [61234, 61235] if is_root else [None, None]
names = [str(user or pwd.getpwuid(os.geteuid()).pw_name) for user in users]

def start(user: int, directory: str, script: str) -> subprocess.Popen:
    account = dict(user=users[user], group=users[user], extra_groups=[]) if is_root else {}
    return subprocess.Popen(["bash", "-ec", script], cwd=directory, env=os.environ | {"HOME": "/"},
                            start_new_session=True, **account)

def act(user: int, directory: str, script: str) -> None:
    assert start(user, directory, script).wait() == 0, script

def give(user: int, path: str) -> None:
    if is_root:
        shell(f"chown -hR {users[user]}:{users[user]} {path}")

def report(*arguments: str) -> tuple[int, dict]:
    result = subprocess.run([cairn, "undo", *arguments, "--json"], stdout=subprocess.PIPE)
    return result.returncode, json.loads(result.stdout.splitlines()[0])
"#;

#[test]
fn random_command_is_undone_as_if_it_had_never_run() {
    let script = r#"
seed = int(os.environ.get("CAIRN_SEED", random.randrange(1 << 32)))
print(f"CAIRN_SEED={seed}", flush=True)
choose = random.Random(seed)
os.environ.update({f"GIT_{who}_{what}": value for who in ["AUTHOR", "COMMITTER"]
                   for what, value in [("NAME", "a"), ("EMAIL", "a@b"), ("DATE", "@1700000000 +0000")]})
shell(f"""cd {local}; mkdir -p plain/src/sub other/src/new; cd plain
    for f in notes src/a src/b src/sub/c; do echo text of $f > $f; done; ln -s a src/link
    cd ..; cp -a plain repository; cd repository; git init -q --template= -b main .; git add .
    git -c maintenance.auto=false commit -qm first; git mv src/b moved; echo second > notes
    git -c maintenance.auto=false commit -qam second
    cd ../other; for f in notes added src/a src/new/d; do echo another and longer $f > $f; done
    tar cf ../other.tar *""")
KEEPING = ["sed -i s/e/E/ notes src/a", f"cp -r {local}/other/. .", "chmod -R go-r ."]
COMMANDS = [*KEEPING, "rm -r src notes", "mv src/sub src/a .", f"tar xf {local}/other.tar", "git reset -q --hard HEAD~",
            *(f"rsync -rlpt --delete {option} {local}/other/ ." for option in ["", "--inplace"])]

def contents(root: str) -> dict | None:
    """The files without their times. Git's index has inode numbers, so its entries stand for it."""
    found = state(root)
    if found and f"{root}/.git/index" in found:
        found[f"{root}/.git/index"] = (shell(f"git -c safe.directory='*' -C {root} ls-files -s"), 0)
    return found and {path[len(root):]: file[:-1] for path, file in found.items()}

project = Project("project")
expected = files("project")
os.mkdir(f"{local}/project")
commands = [command for _ in range(sized(1, 4)) for command in choose.sample(COMMANDS, sized(4, len(COMMANDS)))]
with project.live() as advance:
    for number, command in enumerate(commands):
        user, other = choose.sample([0, 1], 2)
        own, foreign = f"project/own{number}", f"project/foreign{number}"
        earlier, beside = choose.choice(KEEPING), choose.choice([one for one in COMMANDS if "git" not in one])
        print(command, "| after:", earlier, "| beside:", beside, flush=True)
        kind = "repository" if "git" in command else "plain"
        for owner, path, sample in [(user, own, kind), (other, foreign, "plain")]:
            shell(f"cp -a {local}/{sample} {local}/{path}"), give(owner, f"{local}/{path}")
            shell(f"cp -a {local}/{path} {mounts[owner]}/project; sync {mounts[owner]}")
        act(user, f"{local}/{own}", earlier), act(user, f"{mounts[user]}/{own}", f"{earlier}; sync .")
        before = int(change("true").removeprefix("point:"))

        concurrent = start(other, f"{mounts[other]}/{foreign}", f"{beside}; sync .")
        act(user, f"{mounts[user]}/{own}", f"{command}; sync ."), act(other, f"{local}/{foreign}", beside)
        assert concurrent.wait() == 0
        listed = report("project", "--all", "--limit", "100")[1]["changes"]
        [found] = [one for one in listed if one["path"].startswith(own + "/") and int(one["before"][6:]) >= before]
        assert (found["origin"]["user"], found["origin"]["program"]) == (names[user], command.split()[0]), found

        edited = [path for path in ["notes", "src/a"] if os.path.exists(f"{mounts[user]}/{own}/{path}")]
        edited = choose.sample(edited, min(len(edited), choose.randrange(2)))
        for path in edited:
            for root in [local, mounts[user]]:
                act(user, f"{root}/{own}", f"echo later >> {path}")
        advance()
        code, done = report("project", "--change", str(found["change"]), "--yes")
        named = {conflict["key"][len(own):] for conflict in done["conflicts"]}
        assert code == (5 if named else 0) and named <= {f"/{path}" for path in edited}, done
        def differences(path: str) -> set[str]:
            actual, wanted = contents(f"{tree}/{path}") or {}, contents(f"{local}/{path}")
            return {name for name in actual.keys() | wanted.keys() if actual.get(name) != wanted.get(name)}
        until(lambda: differences(own) <= named and not differences(foreign))
        assert all(stored(f"{own}/{path}").endswith(b"later\n") for path in edited)
shell("rm -rf project/own* project/foreign*")
project.check(expected, project.rows)
"#;
    accidents::run(&format!("{USERS}{script}"));
}

#[test]
fn default_is_the_newest_change_of_the_caller() {
    let script = r#"
os.chdir(mounts[0])
shell("mkdir -p p/src p/one p/two; mkdir -m 777 q; for f in p/{src,one,two}/{1,2,3} p/report; do echo old > $f; done")
give(1, "p/report"), shell("sync ."), act(1, mounts[1], "echo old > q/f")
everything = keys("*")

shell("echo new > p/added"), shell("rm -r p/src")
[line] = output("changes", "p/", "--program", "rm")
assert (line["origin"]["user"], line["program"], line["deleted"]) == (pwd.getpwuid(os.geteuid()).pw_name, "mount", 4), line
[version] = output("versions", "p/src/1", "--program", "rm")
assert (version["written_by"]["program"], version["ended_by"]["user"]) == ("bash", line["origin"]["user"]), version
assert "rm (" in run("versions", "p/src/1") and not output("versions", "p/src/1", "--user", "nobody")
if is_root:
    act(1, mounts[1], "echo saved > p/report; echo first > q/f")
    assert [line["overwritten"] for line in output("changes", "p/", "--user", names[1])] == [1]
    users_of = lambda *options: {one["origin"]["user"] for one in report("p", *options)[1]["changes"]}
    assert (users_of(), users_of("--all")) == ({"root"}, {"root", names[1]})
assert {line["change"] for line in output("changes", "p/")} == {one["change"] for one in report("p", "--all")[1]["changes"]}
undo("p")
assert keys("*") == sorted([*everything, "p/added"]) and "already undone" in undo("p")

if is_root:
    assert stored("p/report") == b"saved\n"
    act(1, mounts[1], "rm q/f")
    assert "includes other users" in undo("q/f", code=2) and stored("q/f") is None
    undo("q/f", "--all")
    bound = tempfile.mkdtemp(dir=local)
    inside = f"mount --bind p/one {bound}; cd {bound}; rm 1; rm {mounts[0]}/p/added; {cairn} undo --yes"
    shell(f"unshare --mount sh -ec '{inside}'")
    assert keys("*") == everything

# Two commands at once, of which one has several processes and pauses for longer than a server may.
with subprocess.Popen("(echo p/one/1; sleep 1.2; echo p/one/2) | xargs -n1 rm", shell=True):
    shell("find p/two -type f -exec rm {} ';'")
_, preview = report("p")
counts = {one["path"]: one["counts"] for one in preview["changes"][:2]}
assert counts == {"p/one/": {"deleted": 2}, "p/two/": {"deleted": 3}}, preview
undo("p/one"), undo("p/two"), until(lambda: os.path.exists("p/one/2") and os.path.exists("p/two/3"))

# A script that runs the undo reverses its last step. Its caller reverses all its steps.
write(f"{local}/clean", b'#!/bin/bash\nrm -v p/one/1\necho new > p/one/3\nrm -v p/one/2\n"$@"\n')
shell(f"chmod +x {local}/clean; {local}/clean {cairn} undo p --yes | cat")
assert [stored(f"p/one/{name}") for name in "123"] == [None, b"old\n", b"new\n"]
undo("p", code=2), confirm("p")
assert [stored(f"p/one/{name}") for name in "123"] == [b"old\n"] * 3
shell(f"ls p/two/* | xargs -n1 {cairn} rm"), undo("p")
assert len(keys("p/two/?")) == 3

# The origin of a deferred change is that of its own process, even if the batch has others.
[process.wait() for process in [subprocess.Popen(["chmod", "600", f"p/two/{name}"]) for name in "12"]], shell("sync .")
assert len({one["change"] for one in report("p/two")[1]["changes"] if one["origin"]["program"] == "chmod"}) == 2
run("settings", "set", "--history", "off")
assert "snapshot list" in undo("p", code=3)
"#;
    accidents::run(&format!("{USERS}{script}"));
}

#[test]
fn success_means_that_no_part_of_the_change_remains() {
    let script = r#"
change("mkdir d; echo old | tee d/a d/b d/open 'd/r[1]' d/r1")
os.unlink("d/a"), time.sleep(1.5), os.unlink("d/b")
partial = undo("d")
assert (stored("d/a"), stored("d/b")) == (None, b"old\n")
run(*printed(partial, "to undo that too:"), "--yes")
assert stored("d/a") == b"old\n" and "already undone" in undo("d")

with open("d/open", "r+b", 0) as file:
    file.write(b"new")
    change("chmod 777 d/open")
[found] = [one for one in report("d")[1]["changes"] if one["origin"]["program"] == "chmod"]
assert (found["program"], found["host"]) == ("mount", os.uname().nodename), found
undo("d", "--change", str(found["change"])), has_mode("d/open", 0o644)
assert stored("d/open") == b"new\n"

change("mkdir loop; echo old | tee loop/a loop/b"), change("rm loop/a"), change("rm loop/b")
assert [line["deleted"] for line in output("changes", "loop/", "--pause", "1h")] == [2, 0]
undo("loop", "--pause", "1h")
assert [stored("loop/a"), stored("loop/b")] == [b"old\n"] * 2

change("rm d/r*"), run("undelete", f"{tree}/d/r[1]")
assert keys("d/r*") == ["d/r[1]"]
os.chdir(tempfile.mkdtemp()), os.rmdir(os.getcwd())
assert "working directory" in undo(code=2)
"#;
    accidents::run(&format!("{USERS}{script}"));
}

#[test]
fn undo_neither_repeats_itself_nor_ignores_a_later_rename() {
    let script = r#"
change("mkdir -p d/src d/dir; echo old | tee d/src/a d/top d/dir/f")
for command in ["chmod 600 d/top", "mv d/top d/other", "mv d/dir d/moved", "rm -r d/src"]:
    before = files("d")
    change(command)
    number = str(report("d")[1]["change"])
    undo("d", "--change", number)
    until(lambda: files("d") == before), change(command)
    repeated = keys("d/*")
    assert "already undone" in undo("d", "--change", number) and keys("d/*") == repeated, command

change("mkdir -p t/p/src; echo old | tee t/p/src/a t/p/top"), change("rm t/p/src/a")
number = str(report("t")[1]["change"])
change("mv t/p t/q")
for place in ["t", "t/p/src"]:
    assert "directory that was moved later" in undo(place, "--change", number, code=5)
    run("ls", "t/p/*", code=3)
confirm("t/q"), undo("t", "--change", number)
assert stored("t/p/src/a") == b"old\n"

if is_root:
    os.chdir(mounts[0]), shell("mkdir -m 777 s s/p; echo old | tee s/p/a s/b s/c; rm s/p/a")
    give(1, "s/p"), shell("sync ."), act(1, mounts[1], "mv s/p s/q")
    assert "s/q/ -> s/p/" in undo("s/q", code=2) and keys("s/q/*") == ["s/q/"]
    shell("rm s/b"), shell("rm s/c"), shell("runuser -u nobody -- touch s/later; true")
    assert "before that, rm deleted s/b" in undo("s") and keys("s/[bcl]*") == ["s/c", "s/later"]
"#;
    accidents::run(&format!("{USERS}{script}"));
}

#[test]
fn repeated_undos_walk_back_through_the_changes() {
    let script = r#"
def listing() -> str:
    return subprocess.check_output("find . -printf '%p %m\n' | sort; grep -r . | sort", shell=True, cwd=place, text=True)

for number, lines in enumerate([
    "echo 22 >f|echo 333 >f|echo new >a|mv a b",
    "echo 22 >f|rm f|echo 333 >f|rm f",
    "cp f h|rm h",
    "mv d e|rm -r e",
    "mv d e|mv e d",
    "chmod 600 f|chmod 640 f|chmod 600 f|chmod 644 f",
    "mv f h|mv h f|mv f h|mv h i",
    "cp -r d e|rm -r d|mv e d",
    "mv f t; mv d/g f; mv t d/g|mv f t; mv d/g f; mv t d/g",
]):
    place, past = f"p{number}", []
    change(f"mkdir -p {place}/d; echo 1 >{place}/f; echo g >{place}/d/g")
    for line in lines.split("|"):
        before = listing()
        change(f"cd {place}; {line}")
        past.append((report(place)[1]["changes"][0]["change"], before))
    for wanted, before in reversed(past):
        assert report(place)[1]["change"] == wanted, (lines, wanted, report(place))
        undo(place, "--change", str(wanted))
        assert listing() == before, (lines, wanted, listing())
    last_undo = report(place)[1]["changes"][0]["change"]
    for wanted, _ in past:
        undo(place, "--change", str(wanted))
        assert listing() == before, (lines, wanted, listing())
    undo(place, "--change", str(last_undo))
    assert listing() == past[1][1] and report(place)[1]["change"] == past[0][0], (lines, report(place))

run("put", "p0/f", "implied/sub/f"), until(lambda: os.path.exists("implied/sub/f")), change("rm implied/sub/f")
undo("implied")
assert stored("implied/sub/f") == stored("p0/f")

change("mkdir e; echo work >e/a"), change("rm e/a")
assert "undo that too" not in undo("e") and stored("e/a") == b"work\n"
"#;
    accidents::run(&format!("{USERS}{script}"));
}

#[test]
fn directory_that_was_created_again_is_neither_opened_nor_given_away() {
    let script = r#"
os.chdir(mounts[0]), shell("mkdir -m 777 top; mkdir top/{own,other}; touch top/{own,other}/f; sync .")
shell("rm -r top/own"), shell("mkdir -m 700 top/own; sync .")
undo("top/own", "--change", str(output("changes", "top/own/", "--program", "rm")[0]["change"]))
until(lambda: os.path.exists("top/own/f")), has_mode(f"{tree}/top/own", 0o700)
if is_root:
    shell("rm -r top/other"), until(lambda: not os.path.exists(f"{mounts[1]}/top/other"))
    act(1, mounts[1], "mkdir -m 700 top/other; sync .")
    assert "another owner" in undo("top", code=5) and keys("top/other/*") == ["top/other/"]
    found = os.stat(f"{mounts[1]}/top/other")
    assert (found.st_uid, stat.S_IMODE(found.st_mode)) == (users[1], 0o700)
"#;
    accidents::run(&format!("{USERS}{script}"));
}

#[test]
fn only_reversed_changes_are_marked_and_passed_as_undone() {
    let script = r#"
change(f"mkdir d; echo old > d/old; tar cf {local}/a.tar -C {local}/wrong ."), change("echo new > d/brief")
change("mv d/brief d/moved; rm d/moved"), change("rm d/old"), change(f"tar xf {local}/a.tar -C d")
confirm("d")
preview = report("d")[1]
assert [one["key"] for one in preview["actions"]] == ["d/old"], preview
assert [one["programs"] for one in preview["changes"] if one["undone"]] == [["tar"]], preview
assert [one["counts"] for one in preview["changes"] if "mv" in one["programs"]] == [{"deleted": 1}], preview
"#;
    accidents::run(&format!("{USERS}{script}"));
}

#[test]
fn loop_in_a_pipeline_and_forked_workers_are_one_command() {
    accidents::run(
        r#"
change("mkdir d; echo old | tee d/a d/b d/c")
expected = files("d")
# The workers start first, so that no pause separates their work on a busy machine.
write(f"{local}/pool.py", b"""import multiprocessing, os
context = multiprocessing.get_context("fork")
barrier = context.Barrier(3)
for name in "abc":
    context.Process(target=lambda: (barrier.wait(), os.remove(f"d/{name}"))).start()
""")
for command in [f"python3 {local}/pool.py", "find d -type f | while read f; do rm $f; done",
                "ls d/* | while read f; do echo new > $f; done", "for f in d/*; do rm -v $f; done | cat",
                "sort d/c >d/a 2>d/b"]:
    change(command), confirm("d")
    assert [stored(f"d/{name}") for name in "abc"] == [b"old\n"] * 3, command
    until(lambda: files("d") == expected)
"#,
    );
}

#[test]
fn script_keeps_its_scope_but_replaces_nothing_on_a_guess() {
    accidents::run(
        r#"
change("mkdir project data; echo old | tee project/notes project/a data/a"), os.chdir("project")
for accident in ["rm -r ../data", "echo wrong > ../new", "echo wrong >> a"]:
    change(f"echo {len(accident)} > notes"), change(accident)
    assert "nothing was changed" in undo(code=2) and stored("project/notes") == b"%d\n" % len(accident), accident

change("rm a ../new")
done = undo()
assert stored("project/a") and not stored("new")
run(*printed(done, "to undo all of it, run:"))
assert stored("new") == b"wrong\n"
"#,
    );
}

#[test]
fn person_at_a_terminal_chooses_by_number() {
    accidents::run(
        r#"
change("mkdir d; echo old | tee d/a d/b"), change("rm d/a"), change("rm d/b")
keyboard, terminal = pty.openpty()
process = subprocess.Popen([cairn, "undo", "d"], stdin=terminal, stdout=terminal, stderr=terminal)
def question() -> str:
    shown = b""
    while b"another number:" not in shown:
        shown += os.read(keyboard, 4096)
    return shown.decode()
number = re.search(r"(\d+) .* ago .* rm +deleted d/a", question())[1]
os.write(keyboard, b"1\n")
assert "no change 1" in question()
os.write(keyboard, number.encode() + b"\n")
assert "restore d/a" in question()
os.write(keyboard, b"y\n")
assert process.wait() == 0 and (stored("d/a"), stored("d/b")) == (b"old\n", None)
"#,
    );
}

#[test]
fn undo_in_a_container_accepts_a_path_in_the_volume() {
    accidents::run(
        r#"
if os.geteuid() != 0:
    print("NOTICE: containers need root"), sys.exit()
change("mkdir -p site/volume/data; echo old | tee site/volume/data/a site/volume/b")
with mounted("-o", "directories,prefix=site/") as site:
    inside = f"""mount --bind {site}/volume {local}/wrong; umount -l {site}; hostname container; cd {local}/wrong
        rm b; rm -r data; {cairn} undo {local}/wrong --yes; true"""
    subprocess.run([*"unshare --mount --uts --pid --fork --mount-proc sh -ec".split(), inside], check=True, cwd="/")
assert (stored("site/volume/data/a"), stored("site/volume/b")) == (b"old\n", None)
"#,
    );
}

#[test]
fn closed_pipe_changes_neither_the_work_nor_the_exit_code() {
    accidents::run(
        r#"
reader, closed = os.pipe()
os.close(reader)
unread = lambda *arguments: subprocess.run([cairn, *arguments], stdout=closed).returncode
point = change("mkdir d; echo old > d/a")
change("rm d/a")
assert unread("revert", "-r", "d", "--at", point) == unread("undo", "d") == 2 and stored("d/a") is None
assert unread("undo", "d", "--yes") == 0 and stored("d/a") == b"old\n"
assert unread("ls") == unread("cat", "d/a") == 0 and unread("cat", "missing", "d/a") == 3
"#,
    );
}

#[test]
fn paths_in_a_mount_mean_what_they_name() {
    accidents::run(
        r#"
change("mkdir src src2; ln -s src2 link; echo old | tee src/a src2/a"), change("chmod 600 src2/a")
assert [line["written_by"]["program"] for line in output("versions", "src2/a")][0] == "tee"
change("rm -r src"), change("rm src2/a")
assert [line["directory"] for line in output("changes", f"{tree}/src", "--program", "rm")] == ["src/"]
undo("link/")
assert stored("src2/a") == b"old\n"
run("undelete", f"{tree}/never", code=3), run("put", f"{local}/sample/notes.txt", f"{tree}/new")
assert stored("new") == b"text\n"
"#,
    );
}

#[test]
fn origin_adds_no_request_and_no_command() {
    let Some(mounts) = TwoMounts::start() else { return };
    let daemons = mounts.cluster().daemons();
    let master = daemons.iter().find(|daemon| daemon.name.starts_with("master-")).unwrap();
    let script = r#"
import collections, re, urllib.request
def served() -> collections.Counter:
    """The master's requests, except the periodic ones and the lookups that a busy machine may repeat."""
    with urllib.request.urlopen(f"http://{master}/metrics") as response:
        metrics = response.read().decode()
    found = re.findall(r'^cairn_request_duration_seconds_count.*method="(\w+)".* (\d+)$', metrics, re.M)
    ignored = "Heartbeat|Status|Activity|LookUp"
    return collections.Counter({name: int(count) for name, count in found if not re.search(ignored, name)})

names = [str(number) for number in range(40)]
for name in names:
    write(name, b"text")
settle()
before = served()
shell(f"for name in {' '.join(names)}; do rm $name; done")
# A busy machine may repeat a few requests, and background jobs add a few commands. An origin would add one for each.
added = served() - before
assert len(names) <= added["Delete"] <= sum(added.values()) < 1.5 * len(names), added
lines = [json.loads(line) for line in run("changes", "--program", "rm", "--limit", "100", "--json").splitlines()]
commands = int(lines[0]["after"][6:]) - int(lines[-1]["before"][6:])
assert [line["deleted"] for line in lines] == [len(names)] and commands < 2 * len(names) - 1, (commands, lines)
"#;
    mounts.run(&format!("master = {:?}{script}", master.http));
}

#[test]
fn undo_names_what_it_cannot_reverse() {
    accidents::run(
        r#"
change("mkdir d; echo old | tee d/a d/b d/tagged")
os.setxattr("d/tagged", "user.tag", b"old")
def conflicts(accident: str, later: str) -> dict:
    before = int(change("true").removeprefix("point:"))
    change(accident), change(later)
    result = subprocess.run([cairn, "undo", "d", "--all", "--json"], stdout=subprocess.PIPE)
    listed = json.loads(result.stdout.splitlines()[0])["changes"]
    number = min(one["change"] for one in listed if int(one["before"].removeprefix("point:")) >= before)
    result = subprocess.run([cairn, "undo", "d", "--change", str(number), "--yes", "--json"], stdout=subprocess.PIPE)
    found = {one["key"]: one["reason"] for one in json.loads(result.stdout.splitlines()[0])["conflicts"]}
    assert result.returncode == (5 if found else 0), result
    return found

assert conflicts("cp d/a d/copy", "mv d/copy d/moved") == {"d/copy": "was moved later"}
assert conflicts("mkdir d/new", "touch d/new/f") == {"d/new/": "contains files of other commands"}
assert conflicts("echo new > d/a", "chmod 600 d/a") == {"d/a": "got another mode or owner later"}
assert conflicts("echo more >> d/b", "true") == {} and stored("d/b") == b"old\n"
assert conflicts("python3 -Sc 'import os; os.removexattr(\"d/tagged\", \"user.tag\")'", "true") == {}
until(lambda: os.listxattr("d/tagged") == ["user.tag"])
"#,
    );
}
