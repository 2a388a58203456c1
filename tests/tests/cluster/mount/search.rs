//! Goal: `cairn find` and `cairn du` report exactly what a listing shows, now or at an earlier point.

use cairn_fs::client::{Attributes, Client, Key, Precondition};
use cairn_tests::scale::sized;
use cairn_tests::{TwoMounts, numbered_keys};

use super::request_counts::run_counting;

const FIND: &str = r#"
def lines(*command: str) -> list[str]:
    environment = os.environ | {"LC_ALL": "C.UTF-8"}
    result = subprocess.run(command, capture_output=True, text=True, env=environment)
    assert result.returncode == 0 and not result.stderr, result
    return sorted(result.stdout.split("\0")[:-1])

def find(*arguments: str) -> list[str]:
    return lines(cairn, "find", *arguments, "--print0")

def du(*arguments: str) -> dict[str, dict]:
    return {row["prefix"]: row for row in map(json.loads, run("du", *arguments, "--json").splitlines())}
"#;

const RANDOM_TREES: &str = r#"
import random, shlex

NAMES = ["a", "a.b", "A b", "IMG_2.jpg", "IMG_10.JPG", "Ärger.txt", "é", "-n", "[x]", "{a,b}", "two\nlines", ".h", "a*"]
SIZES = [0, 1, 511, 512, 513, 1024, 1025, 1 << 20, (1 << 20) + 1]
AGES_S = [-150_000, 30_000 - 30, 100_000, 200_000, 10_000_000]
CONDITIONS = shlex.split(r"""
    "-name *.jpg" "-iname *.jPg" "-iname ä*" "-name ?" "-name [[]x]" "-name {a,b}" "-name *[[:digit:]].*" "-name -n"
    "-name a\*" "-name [!a-z]*" "-path */a/*" "-ipath *A" "-type f" "-type d" "-type l,p" "-size 1" "-size -2" "-size +1k"
    "-size 513c" "-size -1M" "-size 1M" "-size +1M" "-mtime 0" "-mtime 1" "-mtime +1" "-mtime -2" "-mmin +1000"
    "-mmin -1700" "-mmin 1667" "-user root" "-user 1001" "-group 7" "-newer REFERENCE"
""")
DEPTHS = ["", "", "-maxdepth 0", "-maxdepth 1", "-mindepth 2", "-mindepth 1 -maxdepth 2"]

def everything(top: str) -> list[str]:
    return lines("find", top, "-print0")

def change(top: str) -> None:
    paths = everything(top)
    directory = draw.choice([path for path in paths if os.path.isdir(path) and not os.path.islink(path)])
    path, kind = f"{directory}/{draw.choice(NAMES)}", draw.choice("ddffffflpmr")
    if kind in "mr" and (old := draw.choice(paths)) != top and not f"{directory}/".startswith(f"{old}/"):
        subprocess.run(["rm", "-r", old] if kind == "r" or os.path.lexists(path) else ["mv", old, path], check=True)
    elif not os.path.lexists(path):
        {"d": os.mkdir, "l": lambda it: os.symlink("nowhere", it), "p": os.mkfifo}.get(kind, lambda it: write(it, b"x"))(path)
        if kind == "f":
            os.truncate(path, draw.choice(SIZES))
        if os.geteuid() == 0:
            os.chown(path, draw.choice([0, 1001]), draw.choice([0, 7]), follow_symlinks=False)
        os.utime(path, (0, time.time() - draw.choice(AGES_S)), follow_symlinks=False)

def compare(top: str, *at: str) -> None:
    for condition in CONDITIONS:
        words = f"{draw.choice(DEPTHS)} {condition} {draw.choice(CONDITIONS + [''] * 60)}".split()
        words = [reference if word == "REFERENCE" else word for word in words]
        expected = [key + path[len(top):] for path in lines("find", top, *words, "-print0")]
        found = sorted(name.removesuffix("/") for name in find(key, *words, *at))
        assert found == expected, (seed, words, found, expected)
    rows = du(key, "--depth", "9", *at)
    files = [line.split(" ", 1) for line in lines("find", top, "!", "-type", "d", "-printf", r"%b %h\0")]
    assert sorted(rows) == find(key, "-type", "d", *at)
    for prefix, row in rows.items():
        inner = [it for name, it in rows.items() if name.startswith(prefix) and name[len(prefix):].count("/") == 1]
        own = [int(blocks) for blocks, directory in files if f"{key}{directory[len(top):]}/" == prefix]
        assert row["keys"] == 1 + len(own) + sum(it["keys"] for it in inner), prefix
        assert 0 <= 512 * sum(own) + sum(it["bytes"] for it in inner) - row["bytes"] <= 511 * len(own), prefix
    assert rows[f"{key}/"] == du(f"{key}/", *at)[f"{key}/"]

def versions(top: str) -> set[str]:
    return set(lines("find", top, "!", "-type", "d", "-printf", rf"%C@ {key}/%P\0"))

with mounted("-o", "directories") as present, tempfile.NamedTemporaryFile() as local:
    os.utime(reference := local.name, (0, time.time() - 150_000))
    for seed in range(sized(1, 10)):
        draw, key = random.Random(seed), f"tree{seed}"
        os.mkdir(top := f"{present}/{key}")
        for step in range(120):
            if step == 80:
                shell(f"sync {present}"), run("snapshot", "create", key)
            change(top)
        shell(f"sync {present}")
        compare(top)
        assert find(top) == everything(top) and find(f"{top}/", "-name", "a") == lines("find", f"{top}/", "-name", "a", "-print0")
        with mounted("-o", f"directories,at={key}") as past:
            compare(f"{past}/{key}", "--at", key)
            changed = sorted(line.split(" ", 1)[1] for line in versions(top) - versions(f"{past}/{key}"))
        assert changed and find(key, "--type", "f,l,p", "--changed-since", key) == changed
        now, before, growth = (du(key, "--depth", "2", *more) for more in [[], ["--at", key], ["--since", key]])
        assert set(growth) == set(now) | set(before)
        for name, row in growth.items():
            for field in ["keys", "bytes"]:
                assert row[f"growth_{field}"] == now.get(name, {field: 0})[field] - before.get(name, {field: 0})[field]
        for rows, field in [(now, "bytes"), (growth, "growth_bytes")]:
            assert (order := [row[field] for row in rows.values()][1:]) == sorted(order, reverse=True)
"#;

#[test]
fn find_and_du_agree_with_gnu_find_now_and_earlier() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(&format!("{FIND}{RANDOM_TREES}"));
}

#[test]
fn find_selects_by_attributes_and_explains_bad_conditions() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
for key in ["p/a/tagged", "p/a/red", "p/plain", "p.txt", "file"]:
    put(key, b"data")
with mounted("-o", "directories") as top:
    os.setxattr(f"{top}/p/a/tagged", "user.s3.tags", b"album\t2026\nkind\t\n")
    os.setxattr(f"{top}/p/a/tagged", "user.s3.headers", b"x-amz-meta-camera: X100\n")
    os.setxattr(f"{top}/p/a/red", "user.color", b"red")
    run("snapshot", "create", "before")
    os.setxattr(f"{top}/p/a/red", "user.color", b"blue")
    os.chdir(f"{top}/p")
    assert find(".") == lines("find", ".", "-print0")
    os.chdir("/")
    os.symlink("p", f"{top}/link")
    for start in [f"{top}/link", f"{top}/link/"]:
        assert find(start) == lines("find", start, "-print0")
    os.unlink(f"{top}/link")
assert find("p") == ["p/", "p/a/", "p/a/red", "p/a/tagged", "p/plain"] and find("file") == ["file"]
for condition in ["tag album", "tag album=2026", "tag kind="]:
    assert find(*f"--{condition}".split()) == ["p/a/tagged"], condition
for condition in ["tag album=202", "tag alb", "tag 2026", "metadata camera", "attribute color=red"]:
    assert find(*f"--{condition}".split()) == [], condition
assert find("--attribute", "user.color") == find("--attribute", "color=red", "--at", "before") == ["p/a/red"]
run("recode", "p/*", "--layout", "1+2")
assert find("--changed-since", "before", "--type", "f") == ["p/a/red"]
assert find("--newer", "1h", "--older", "p/plain") == ["p/a/red", "p/a/tagged"]
assert "cairn find --iname '*plain*'" in run("find", "plain", code=3) and find("--iname", "*plain*") == ["p/plain"]
assert "no directory" in run("du", "file", "--depth", "1", code=3)
assert "exchange the two" in run("find", "--changed-since", "now", "--at", "before", code=2)
for condition in ["size 10MB", "type x", "mtime 1d", "user no-such-user", "name a/b", "tag =a", "newer no-such-file"]:
    option = f"--{condition.split()[0]}".replace("--name", "--path")
    assert f": {option} " in run("find", *f"--{condition}".split(), code=2), condition
"#;
    mounts.run(&format!("{FIND}{script}"));
}

const PAGES: &str = r#"
def peak_kib(*arguments: str) -> int:
    process = subprocess.Popen([cairn, *arguments], stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    assert status == 0
    return usage.ru_maxrss

# In a mount, the commands also check whether their argument is a path.
os.chdir("/")
last = f"d/9/{files - 1:07}"
with counted(masters) as counts:
    assert find("d/", "--name", last[4:]) == [last]
    assert du("d/", "--depth", "1")["d/"]["keys"] == files
with counted(masters) as fixed:
    assert find("d/9/", "--name", "none") == [] and du("d/9/", "--depth", "1")
pages = lambda keys: -(-keys // 10_000)
assert counts["List"] - fixed["List"] == 2 * (pages(files) - pages(files // 10)), (counts, fixed)
# Every change needs a session.
assert not any(counts[method] for method in ["OpenSession", "LookUp", "FindName", "ListDirectory"]), counts
assert find("d/", "--maxdepth", "1") == ["d/", *(f"d/{digit}/" for digit in range(10))]
if files >= 200_000:
    for command in [["find"], ["find", "--changed-since", "now"], ["du", "--since", "now"]]:
        assert peak_kib(*command, "d/") < 1.25 * peak_kib(*command, "d/9/"), command
"#;

#[test]
fn each_page_of_a_search_is_one_request() {
    let Some(mounts) = TwoMounts::start() else { return };
    let files: u32 = sized(10_010, 300_000);
    let create = |client: Client, number: u32| {
        let key = Key::try_from(format!("d/{}/{number:07}", number % 10)).unwrap();
        async move { client.writer(key, Precondition::None, None).commit(Attributes::default()).await.map(drop) }
    };
    numbered_keys::for_each(&mounts.cluster().addresses(), 0..files, create).unwrap();
    run_counting(&mounts, &format!("files = {files}\n{FIND}{PAGES}"));
}
