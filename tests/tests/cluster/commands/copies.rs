//! Goal: `cairn cp` makes faithful and independent copies without moving data, and can be repeated.

use std::fs;
use std::time::Duration;

use cairn_tests::scale::sized;
use cairn_tests::workload::random_bytes;
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, ForegroundDaemon, TwoMounts, http, wait};
use serde_json::Value;

use super::trees::run_script;

const DEADLINE: Duration = Duration::from_mins(3);

fn run(cluster: &DevCluster, line: &str) -> CommandOutput {
    cluster.run(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn run_all(cluster: &DevCluster, lines: &[&str]) {
    for line in lines {
        run(cluster, line).expect_success();
    }
}

/// Returns the number of requests with which clients have written or read chunks on the nodes.
fn data_requests(cluster: &DevCluster) -> u64 {
    let nodes = cluster.daemons().into_iter().filter(|daemon| daemon.name.starts_with("node-"));
    let metrics: String = nodes.map(|node| http::get(&node.http, "/metrics").unwrap().body).collect();
    let counts = metrics.lines().filter(|line| line.starts_with("cairn_request_duration_seconds_count"));
    let counts = counts.filter(|line| ["PutChunk", "SealBlob", "GetChunk"].iter().any(|call| line.contains(call)));
    counts.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
}

const FAITHFUL: &str = r"
def cp(*arguments):
    return json.loads(cairn('cp', '--json', *arguments))
def fetched(key):
    path = f'got-{len(os.listdir())}'
    cairn('get', '-r', key, path)
    return describe(path)
def listed(pattern):
    return [json.loads(line) for line in cairn('ls', '--json', pattern).splitlines()]
write('src/big', os.urandom(1_000_000))
for number in range(70):
    write(f'src/d/{number % 3}/f [{number}]', b'x' * number)
with open('src/sparse', 'wb') as file:
    file.seek(8 << 20)
    file.write(b'end')
os.umask(0)
os.makedirs('src/empty')
os.symlink('../big', 'src/d/link')
os.symlink('/no/such', 'src/dangling')
try:
    os.setxattr('src/big', 'user.a', b'\0\1')
    os.setxattr('src/d', 'user.b', b'b')
except OSError as error:
    print('the scratch directory has no extended attributes:', error)
for path, mode in [('src/big', 0o400), ('src/d', 0o700), ('src/empty', 0o1770), ('src', 0o750)]:
    os.chmod(path, mode)
    os.utime(path, ns=(0, 1_234_567_890_123_456_789))
source = describe('src')
totals = json.loads(cairn('put', '-r', 'src', '--json'))
assert cp('-r', 'src', 'copy') == totals | dict(unchanged=0)
assert fetched('copy') == source
before = listed('copy/*')
for target in 'copy', 'copy/':
    assert cp('-r', 'src', target) == totals | dict(unchanged=80)
assert listed('copy/*') == before, 'a repeated copy neither nests nor replaces anything'

# An existing target keeps its other keys. A file of the same size and time is still replaced.
write('other/big', os.urandom(1_000_000))
write('other/own', b'own')
os.makedirs('other/d')
os.chmod('other/big', 0o400)
os.utime('other/big', ns=(0, 1_234_567_890_123_456_789))
other = describe('other')
cairn('put', '-r', 'other')
assert cp('-r', 'src', 'other')['unchanged'] == 0
assert fetched('other') == (source[0], source[1] | dict(own=other[1]['own']))
number_of = lambda place: cairn('undo', place, '--yes', code=2).split('add --change ')[1].split()[0]
cairn('undo', 'other', '--change', number_of('other'), '--yes')
undone = fetched('other')
assert undone[0][0] == other[0][0] and undone[1].keys() == other[1].keys() and undone[1]['big'] == other[1]['big']
changes = json.loads(cairn('undo', 'copy', '--change', number_of('copy'), '--yes', '--json'))['changes']
assert [change['counts'] for change in changes] == [dict(created=80)], changes
assert 'not found' in cairn('ls', 'copy/*', code=3)

cairn('snapshot', 'create', 'before')
resume = subprocess.run([os.environ['CAIRN'], 'cp', '-r', 'src', 'now', '--at', 'now'], capture_output=True, text=True)
cairn('rm', '-r', 'src')
assert cp(*resume.stderr.removeprefix('to resume: cairn cp').split())['unchanged'] == 80, resume
cp('-r', 'src', 'past', '--at', 'before')
assert fetched('past') == source

totals = cp('src/big', 'one/a', '--at', 'before')
assert totals == dict(files=1, directories=0, links=0, bytes=1_000_000, unchanged=0, failed=0)
assert cp('past/dangling', 'one/')['links'] == 1 and cp('past/dangling', 'one/')['unchanged'] == 1
cp('-r', 'past/sparse', 'one/b')
assert fetched('one')[1] == dict(a=source[1]['big'], dangling=source[1]['dangling'], b=source[1]['sparse'])
cp('-r', 'past/d/1', '.')
assert cairn('cat', 'f [4]') == 'xxxx'
";

const REFUSALS: &str = r"
def put(*keys):
    for key in keys:
        cairn('put', '-', f's3://{key}', data=b'' if key.endswith('/') else key.encode())
def keys(pattern):
    return cairn('ls', pattern).split()
put('a/f', 'a/b/g', 'a/b/b/g', 'file')
before = keys('*')
for line, code, message in [
    ('-r a a', 2, 'into itself'), ('-r a a/b/c', 2, 'into itself'), ('-r a a/old --at now', 2, 'into itself'),
    ('-r a/b a', 2, 'would change the source'), ('a/f a/', 2, 'onto itself'), ('a/ x', 2, 'add -r'),
    ('a x', 3, 'add -r'), ('none x', 3, 'not found'), ('-r none x', 3, 'not found'), ('-r none/ x', 3, 'not found'),
    ('-r a x --at none', 3, 'snapshot'), ('-r a file', 4, 'is a file'), ('a/f file/x/f', 4, 'is a file'),
    ('-r file a', 4, 'is a directory'), ('file ' + 'k' * 1025, 2, 'maximum'),
]:
    errors = cairn('cp', *line.split(), code=code)
    assert message in errors, (line, errors)
assert keys('*') == before
cairn('cp', '-r', 'a', 'a-2')
cairn('cp', '-r', 'a-2/b/b', 'a-2')
assert cairn('cat', 'a-2/g') == 'a/b/b/g'

# Flat keys are copied as they are, even if a file and a directory have one name.
flat = ['../up', '/root', 'x', 'x/', 'x/y', 'z//z']
put(*[f'flat/{key}' for key in flat])
for removed in 'same/x', 'same/x/ same/x/y', 'same/x/y':
    cairn('cp', '-r', 'flat', 'same')
    assert keys('same/*') == [f'same/{key}' for key in flat]
    assert cairn('cat', 'same/x/') == ''
    cairn('rm', *removed.split())

put('s/dir/', 's/dir/private', 's/file', 's/good', 's/' + 'n' * 1020, 'mixed/dir', 'mixed/file/f')
errors = cairn('cp', '-r', 's', 'mixed', code=4)
assert all(part in errors for part in ['is a file', 'is a directory', 'maximum', '4 keys failed and 1 succ']), errors
assert keys('mixed/*') == ['mixed/dir', 'mixed/file/f', 'mixed/good']

cairn('quota', 'set', 'limited/', '--keys', '2')
assert 'quota' in cairn('cp', '-r', 'a', 'limited', code=1)
assert 'quota' in cairn('cp', 'file', 'limited/', code=1) and len(keys('limited/*')) == 2
cairn('quota', 'set', 'limited/', '--keys', '3')
assert json.loads(cairn('cp', '-r', 'a', 'limited', '--json'))['unchanged'] == 2

put('bucket/')
cairn('versioning', 'bucket', '--enable')
for _ in range(2):
    cairn('cp', '-r', 'a', 'bucket/a')
assert len(cairn('versions', '--ids', '--json', 'bucket/a/f').splitlines()) == 1
cairn('cp', '-r', 'bucket', 'versioned', '--at', 'versioned:now')
assert cairn('cat', 'versioned/a/f') == 'a/f'

cairn('settings', 'set', '--overwrite', 'worm')
cairn('cp', '-r', 'a', 'limited')
assert 'worm' in cairn('cp', 'file', 'a/f', code=1)
";

#[test]
fn copy_is_faithful_repeatable_and_one_change() {
    run_script(&DevCluster::start(ClusterOptions::small()), "faithful", FAITHFUL);
}

#[test]
fn copy_respects_names_quotas_and_versions() {
    run_script(&DevCluster::start(ClusterOptions::small()), "refusals", REFUSALS);
}

#[test]
fn copy_moves_no_data_and_outlives_its_source() {
    const NAMES: [&str; 4] = ["overwritten", "purged", "recoded", "removed"];
    let (cluster, length) = (DevCluster::start(ClusterOptions::small()), 700_000);
    let local = cluster.scratch_dir("source");
    let upload = |first_seed: u64| {
        for (seed, name) in (first_seed..).zip(NAMES) {
            fs::write(local.join(name), random_bytes(seed, length)).unwrap();
        }
        cluster.run(&["put", "-r", local.to_str().unwrap(), "src"]).expect_success();
    };
    upload(10);
    run_all(&cluster, &["snapshot create first"]);
    upload(20);
    cluster.settle();
    let requests = data_requests(&cluster);
    assert!(requests > 0, "the metric does not count the uploads");
    run_all(&cluster, &["cp -r src copy", "cp -r src past --at first", "cp src/purged single"]);
    assert_eq!(data_requests(&cluster), requests);

    run_all(
        &cluster,
        &[
            "put /etc/passwd src/overwritten",
            "recode src/recoded --layout 1+1",
            "rm src/removed",
            "snapshot delete first --yes",
            "settings set --history off",
            "rm --purge --yes src/purged",
        ],
    );
    wait::until_true_polling_slowly("the history has expired", DEADLINE, || {
        run(&cluster, "status --json").expect_success().json::<Value>()["history"]["versions"].as_u64().unwrap_or(0)
            == 0
    });
    cluster.wait_clean(DEADLINE);
    for (directory, first_seed) in [("past", 10), ("copy", 20)] {
        for (seed, name) in (first_seed..).zip(NAMES) {
            let read = run(&cluster, &format!("cat {directory}/{name}")).expect_success();
            assert!(read.stdout == random_bytes(seed, length), "{directory}/{name} has other contents");
        }
    }
    assert!(cluster.fsck(&["--deep"]).ok);
}

#[test]
fn interrupted_copy_is_completed_by_the_same_command() {
    let (cluster, doublings) = (DevCluster::start(ClusterOptions::small()), sized(10, 14));
    let keys = |directory: &str| run(&cluster, &format!("ls {directory}/*")).text().replace(directory, "");
    // All these files share one segment, so their concurrent commits change the same record.
    run_all(&cluster, &["put /etc/passwd tree/f"]);
    for number in 0..doublings {
        run_all(&cluster, &["cp -r tree half", &format!("mv -r half tree/{number}")]);
    }
    let log = cluster.scratch_dir("copies").join("cp.log");
    let start = |target: &str| {
        let copy = ForegroundDaemon::spawn_command(&mut cluster.cairn(&["cp", "-r", "tree", target]), &log);
        wait::until_true("the copy has begun", DEADLINE, || !keys(target).is_empty());
        copy
    };
    let (mut killed, all) = (start("first"), keys("tree"));
    killed.process().kill_if_alive();
    killed.wait_for_exit(DEADLINE);
    let done = keys("first").lines().count() as u64;
    let report: Value = run(&cluster, "cp -r tree first --json").expect_success().json();
    assert!(report["files"] == 1_u64 << doublings && report["unchanged"].as_u64() >= Some(done), "{report}");
    assert_eq!(keys("first"), all);

    // The copy has the state at its start, although no history keeps that. The removed key is the last to be copied.
    run_all(&cluster, &["settings set --history off"]);
    let mut running = start("second");
    run_all(&cluster, &["rm tree/f"]);
    assert!(running.wait_for_exit(DEADLINE).success(), "{}", running.read_log());
    assert_eq!(keys("second"), all);
    assert_eq!(run(&cluster, "cat second/f").expect_success().stdout, fs::read("/etc/passwd").unwrap());
    assert!(cluster.fsck(&[]).ok);
}

#[test]
fn copy_needs_the_rights_of_both_ends() {
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let (file, authority) = (cluster.scratch_dir("keys").join("team"), cluster.credentials("authority"));
    let (file, authority) = (file.to_str().unwrap(), authority.to_str().unwrap());
    let rights = "--all team/ --write drop/ --read shared/ --list shared/ --list listed/ \
        --read log/ --list log/ --write log/";
    run_all(&cluster, &[&format!("key create team -o {file} --authority {authority} {rights}")]);
    for key in ["shared/d/f", "listed/d/f", "secret/d/f", "log/taken/f"] {
        cluster.run(&["put", "/etc/passwd", key]).expect_success();
    }
    run_all(&cluster, &["put /dev/null shared/d/", "snapshot create s", "put /etc/group shared/d/f"]);
    let restricted = |line: &str| run(&cluster, &format!("cp {line} --access-key {file}"));
    for line in ["-r secret team", "-r listed team", "listed/d/f team/f", "-r shared listed", "shared/d/f listed/"] {
        let refused = restricted(line).expect_code(1);
        assert!(refused.stderr.contains("may not"), "{line}: {refused}");
    }
    assert!(restricted("-r shared/d log/taken").expect_code(1).stderr.contains("may not delete"));
    for line in ["-r shared team --at s", "-r shared drop/a", "shared/d/f drop/", "-r shared log", "-r shared log"] {
        restricted(line).expect_success();
    }
    assert!(restricted("team/d/f drop/").expect_code(4).stderr.contains("exists"));
    for (key, source) in
        [("team/d/f", "passwd"), ("log/taken/f", "passwd"), ("drop/a/d/f", "group"), ("drop/f", "group")]
    {
        assert_eq!(cluster.run(&["cat", key]).expect_success().stdout, fs::read(format!("/etc/{source}")).unwrap());
    }
}

#[test]
fn copy_lands_where_its_paths_say() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
put("d/f", b"data")
os.chdir("/")
with mounted("-o", "directories") as top:
    for source, target in [(f"{top}/d", f"{top}/by-path"), ("d/.", "by-dot/."), (f"{top}/d/f", f"{top}/one/")]:
        run("cp", "-r", source, target)
for target in ["d2/../up", "d2//y", "/not/a/mount"]:
    assert "write a key such as" in run("cp", "-r", "d", target, code=2)
assert run("ls", "*f").split() == ["by-dot/f", "by-path/f", "d/f", "one/f"]
"#;
    mounts.run(script);
}
