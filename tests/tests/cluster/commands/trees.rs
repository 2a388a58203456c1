//! Goal: the commands copy, list and rename trees faithfully, and a download stays inside its target.

use cairn_fs::client::{Client, ClientOptions, Credentials, Protection};
use cairn_tests::tools::BULK_DEADLINE;
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster};

/// Python helpers. `describe` returns everything about a local tree that a copy must keep.
const PRELUDE: &str = r"
import json, os, stat, subprocess, sys
def cairn(*arguments, code=0, data=b''):
    done = subprocess.run([os.environ['CAIRN'], *arguments], input=data, capture_output=True)
    assert done.returncode == code, (arguments, done)
    return (done.stderr if code else done.stdout).decode(errors='replace')
def write(path, data=b''):
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, 'wb') as file:
        file.write(data)
def describe(path):
    found = os.lstat(path)
    if stat.S_ISLNK(found.st_mode):
        return found.st_mtime_ns, os.readlink(path)
    names = [name for name in os.listxattr(path) if name.startswith('user.')]
    own = found.st_mode, found.st_mtime_ns, {name: os.getxattr(path, name) for name in names}
    if stat.S_ISDIR(found.st_mode):
        return own, {name: describe(f'{path}/{name}') for name in os.listdir(path)}
    return own, open(path, 'rb').read()
def files(root):
    paths = [f'{parent}/{name}' for parent, directories, names in os.walk(root) for name in directories + names]
    paths = [path for path in paths if os.path.islink(path) or os.path.isfile(path)]
    return {path[len(root) + 1:]: os.readlink(path) if os.path.islink(path) else open(path).read() for path in paths}
";

/// Runs a Python script in a new directory, with the environment of a `cairn` command.
pub(super) fn run_script(cluster: &DevCluster, name: &str, script: &str) {
    let cairn = cluster.cairn(&[]);
    let mut python = std::process::Command::new("python3");
    python.args(["-c", &[PRELUDE, script].concat()]).current_dir(cluster.scratch_dir(name));
    for (name, value) in cairn.get_envs() {
        match value {
            Some(value) => python.env(name, value),
            None => python.env_remove(name),
        };
    }
    CommandOutput::run(python.env("CAIRN", cairn.get_program()), BULK_DEADLINE).expect_success();
}

const ROUND_TRIP: &str = r"
os.umask(0)
write('src/big', os.urandom(3_000_000))
for number in range(40):
    write(f'src/d/{number % 3}/f {number}', b'x' * number)
write('src/read-only/f', b'f')
os.makedirs('src/empty')
os.symlink('../big', 'src/d/link')
os.symlink('/no/such', 'src/dangling')
os.symlink('d', 'src/to-directory')
try:
    os.setxattr('src/read-only/f', 'user.a', b'\0\1')
    os.setxattr('src/read-only', 'user.b', b'')
except OSError as error:
    print('the scratch directory has no extended attributes:', error)
for path, mode in [('src/read-only/f', 0o400), ('src/read-only', 0o555), ('src/empty', 0o1770), ('src', 0o750)]:
    os.chmod(path, mode)
    os.utime(path, ns=(0, 1_234_567_890_123_456_789))
source = describe('src')
for _ in range(2):
    totals = json.loads(cairn('put', '-r', 'src', '--json'))
    assert totals == dict(files=42, directories=7, links=3, bytes=3_000_781, failed=0), totals
cairn('get', '-r', 'src', 'copy')
assert describe('copy') == source
cairn('get', '-r', 'src/', 'copy')
assert describe('copy')[1] == source[1]

if 'user.b' in os.listxattr('src/read-only'):
    for name in 'first', 'second':
        write(f'{name}/f')
        for path in name, f'{name}/f':
            os.setxattr(path, f'user.{name}', b'')
        cairn('put', '-r', name, 'both')
    cairn('get', '-r', 'both')
    for path in 'both', 'both/f':
        assert sorted(describe(path)[0][2]) == ['user.first', 'user.second'], 'S76: an upload removes no attribute'
    cairn('rm', '-r', 'both/')

entries = ['src/big', 'src/d/', 'src/dangling', 'src/empty/', 'src/read-only/', 'src/to-directory']
assert cairn('ls', '-d', 'src/').split() == entries
assert cairn('ls', '-d', 'src/d*').split() == ['src/d/', 'src/dangling'] and cairn('ls', '-d', 'src/empty/') == ''
assert [line[:10] for line in cairn('ls', '-dl', 'src/empty').splitlines()] == ['drwxrwx--T']
assert json.loads(cairn('ls', '-d', 'src/empty', '--json'))['directory']
cairn('ls', '-d', 'none/', code=3)
cairn('get', '-r', 'none', code=3)
assert not os.path.exists('none')

cairn('snapshot', 'create', 'before')
assert 'not empty' in cairn('mv', '-r', 'src/d', 'src/read-only', code=4)
cairn('mv', '-rn', 'src/d', 'src/empty', code=4)
cairn('mv', '-r', 'src', 'src/inside', code=2)
cairn('mv', '-r', 'src', 'moved')
assert cairn('ls', '-d').split() == ['moved/'] and cairn('ls', '-d', 'src/', '--at', 'before').split() == entries
cairn('get', '-r', 'src', 'past', '--at', 'before')
assert describe('past') == source
assert 'add -r' in cairn('mv', 'moved/d/', 'one-key/', code=1)
cairn('mv', 'moved/empty/', 'one-key/')
assert cairn('ls', 'one-key/*').split() == ['one-key/']
cairn('mv', 'one-key/', 'moved/empty/')
cairn('put', '-', 'unmarked/f')
assert cairn('ls', '-dl', 'unmarked').startswith('d?????????')
cairn('rm', 'unmarked/f')

# The other commands treat markers as ordinary empty files.
cairn('rm', 'moved/empty/')
cairn('undelete', 'moved/*')
cairn('revert', 'src/empty/', '--at', 'before')
cairn('rm', 'src/empty/')
cairn('recode', 'moved/*', '--layout', '1+1')
assert '52' in cairn('du', 'moved/')
cairn('backup', 'create', 'backup')
cairn('rm', *[json.loads(line)['key'] for line in cairn('ls', '--json').splitlines()])
cairn('backup', 'restore', 'backup')
cairn('fsck', '--deep')
cairn('get', '-r', 'moved')
assert describe('moved') == source
for root in ['src', 'copy', 'past', 'moved']:
    os.chmod(f'{root}/read-only', 0o755)
";

const FAILED_UPLOADS: &str = r"
write('in/good', b'good')
write('wide/f', os.urandom(100_000))
write(b'in/not-\xff-text')
write('in/' + '/'.join(['n' * 250] * 5))
errors = cairn('put', '-r', 'in', 'partly', code=1)
assert all(part in errors for part in ['UTF-8', 'maximum is 1024', '2 paths failed']), errors
assert cairn('cat', 'partly/good') == 'good'
cairn('put', '-r', 'in/good', code=1)
for line, code in [('put in', 1), ('put .', 2), ('get partly', 3), ('mv partly other', 3), ('rm partly', 3)]:
    assert 'add -r' in cairn(*line.split(), code=code), line
assert 'list the keys with cairn ls' in cairn('get', 'part', code=3)
errors = cairn('put', '-r', 'wide', '--layout', '20+2', code=5)
assert 'stopped because wide' in errors and 'too few nodes' in errors, errors
";

const ODD_KEYS: &str = r"
os.makedirs('outside')
os.makedirs('links')
os.symlink(os.path.abspath('outside'), 'links/link')
cairn('put', '-r', 'links', 'odd')
names = {'../up': '..%key/up', '/root': '%key/root', 'a': 'a%file', 'a/b': 'a/b', 'a//c': 'a/%key/c', 'a/': 'a/%file',
         '.': '.%key', 'link/below': 'link/below', 'planted/f': 'planted/f', 'replaced': 'replaced'}
for key in names:
    cairn('put', '-', f's3://odd/{key}', data=key.encode())
cairn('get', '-r', 'odd', 'target')
expected = {name: key for key, name in names.items()} | {'link%file': os.path.abspath('outside')}
assert files('target') == expected, files('target')

# Links that are already in the target are replaced or reported, but never followed.
os.makedirs('used')
write('outside/kept', b'kept')
os.symlink('../outside', 'used/planted')
os.symlink('../outside/kept', 'used/replaced')
assert 'odd/planted/' in cairn('get', '-r', 'odd', 'used', code=1)
assert files('used')['replaced'] == 'replaced' and files('outside') == {'kept': 'kept'}
assert sorted(os.listdir('.')) == ['links', 'outside', 'target', 'used']

# A file is shadowed even if its directory is on a later page of the listing.
for name in ['p'] + [f'p-{number}' for number in range(1000)]:
    write(f'paged/{name}')
cairn('put', '-r', 'paged')
cairn('put', '-', 'paged/p/f')
cairn('get', '-r', 'paged', 'pages')
assert len(files('pages')) == 1002 and {'p%file', 'p/f'} < files('pages').keys()
";

#[test]
#[ignore = "extends cluster_agrees_with_the_model"]
fn trees_are_copied_listed_and_renamed() {
    let cluster = DevCluster::start(ClusterOptions::small());
    for (name, script) in [("round-trip", ROUND_TRIP), ("failed", FAILED_UPLOADS), ("odd", ODD_KEYS)] {
        run_script(&cluster, name, script);
    }
}

#[test]
fn directory_commands_need_the_rights_of_both_ends() {
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let (file, authority) = (cluster.scratch_dir("keys").join("team"), cluster.credentials("authority"));
    let file = file.to_str().unwrap();
    let create = ["key", "create", "team", "-o", file, "--authority", authority.to_str().unwrap()];
    let rights = ["--all", "team/", "--write", "drop/", "--read", "shared/", "--list", "listed/"];
    cluster.run(&[&create[..], &rights].concat()).expect_success();
    for key in ["team", "team/a/f", "shared/a/f", "listed/f", "drop/empty/"] {
        cluster.run(&["put", "/dev/null", key]).expect_success();
    }
    let run = |line: &str| cluster.run(&line.split(' ').chain(["--access-key", file]).collect::<Vec<_>>());
    assert_eq!(run("ls -d team/").expect_success().text().trim(), "team/a/");
    for line in ["ls -d team", "mv -r team/a shared/b", "mv -r shared/a team/b"] {
        let refused = run(line).expect_code(1);
        assert!(refused.stderr.contains("may not"), "{line}: {refused}");
    }
    assert!(run("mv -r team/a drop/empty").expect_code(4).stderr.contains("drop/empty/"));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut options = ClientOptions::new(cluster.addresses(), "test");
        options.protection = Some(Protection::new(&Credentials::read(file.as_ref()).unwrap(), false).unwrap());
        let view = Client::connect(options).await.unwrap().view();
        let found = view.find_name(&"team/".try_into().unwrap()).await.unwrap();
        assert!(found.directory.is_some() && found.file.is_none(), "the access key may not see the file `team`");
        for (marker, may_read) in [("team/a/f/", true), ("listed/f/", false)] {
            let (found, blob) = view.find_name_with_blob(&marker.try_into().unwrap()).await.unwrap();
            assert_eq!((found.file.is_some(), blob.is_some()), (true, may_read), "{marker}");
        }
    });
    run("mv -r team/a drop/new").expect_success();
}
