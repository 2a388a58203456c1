//! Goal: commands on trees send batches, and a key that fails in one fails as it would alone.

use cairn_tests::{ClusterOptions, DevCluster};

use super::trees::run_script;

const COUNTERS: &str = r#"
import collections, re, urllib.request
def metrics(address):
    with urllib.request.urlopen(f'http://{address}/metrics') as response:
        return response.read().decode()
def served(addresses):
    """Returns the requests by method, without the periodic ones."""
    pattern, counts = r'^cairn_request_duration_seconds_count.*method="(\w+)".* (\d+)$', collections.Counter()
    for method, count in re.findall(pattern, ''.join(map(metrics, addresses)), re.M):
        counts[method] += 0 if re.search('Heartbeat|Stat|Activity|Probe', method) else int(count)
    return counts
def logged():
    return int(re.search(r'^cairn_raft_last_log_index\S* (\d+)', metrics(masters[0]), re.M)[1])
def counted(line, code=0):
    """Returns the output of a command, its requests to the masters, and the log entries meanwhile."""
    requests, entries = served(masters), logged()
    output = cairn(*line.split(), code=code)
    return output, served(masters) - requests, logged() - entries
"#;

fn run_counting(name: &str, script: &str) {
    let cluster = DevCluster::start(ClusterOptions::small());
    let daemons = cluster.daemons();
    let [masters, nodes] = ["master-", "node-"].map(|kind| {
        daemons.iter().filter(|daemon| daemon.name.starts_with(kind)).map(|daemon| &daemon.http).collect::<Vec<_>>()
    });
    run_script(&cluster, name, &format!("masters, nodes = {masters:?}, {nodes:?}\n{COUNTERS}{script}"));
}

const THOUSAND_FILES: &str = r"
def batched(line, code=0):
    output, requests, entries = counted(line, code)
    assert requests.total() <= 200 and entries <= 200, (line, requests, entries)
    return output
def undo(place):
    preview = batched(f'undo {place}', code=2)
    number = re.search(r'undo change (\d+)', preview)[1]
    batched(f'undo {place} --change {number} --yes')
def fetched(directory):
    path = f'got-{len(os.listdir())}'
    batched(f'get -r {directory} {path}')
    return files(path)
for number in range(100):
    write(f'part/d{number % 10}/f{number}', b'%03d' % number)
    write(f'other/d{number % 10}/f{number}', b'new')
for part in 'part', 'other':
    cairn('put', '-r', part)
    for number in range(10):
        cairn('cp', '-r', part, f'{part}s/{number}')
tree = {f'{number}/{path}': data for number in range(10) for path, data in files('part').items()}

batched('cp -r parts t')
assert json.loads(batched('cp -r parts t --json'))['unchanged'] == 1110
cairn('snapshot', 'create', 'before')
batched('rm -r t')
cairn('ls', 't/*', code=3)
undo('t')
batched('cp -r others t')
batched('revert -r t --at before --yes')
assert fetched('t') == tree
batched('rm -r t')
batched('undelete t/*')
cairn('snapshot', 'delete', 'before', '--yes')
batched('rm -r --purge --yes t')
cairn('ls', 't/*', code=3), cairn('versions', 't/0/d0/f0', code=3)
cairn('fsck')
";

#[test]
fn commands_on_trees_send_at_most_200_requests_for_1000_files() {
    run_counting("thousand", THOUSAND_FILES);
}

const FAILING_KEYS: &str = r"
for number in range(40):
    write(f'src/f{number:02}', b'x' * (1000 if number == 23 else 1))
cairn('put', '-r', 'src')
cairn('quota', 'set', 'limited/', '--bytes', '500B')
errors, requests, _ = counted('cp -r src limited', code=1)
assert 'limited/f23 failed' in errors and 'quota exceeded' in errors and requests['ChangeKeys'] > 0, (errors, requests)
cairn('stat', 'limited/f23', code=3), cairn('stat', 'limited/f22')

cairn('put', '-', 'src/held', data=b'held')
cairn('snapshot', 'create', 'kept', '--prefix', 'src/held*')
cairn('mv', 'src/f00', 'outside')
cairn('mv', 'src/f01', 'src/inside')
errors, requests, _ = counted('rm -r --purge --yes src', code=5)
assert re.findall(r'rm (\S+): 1 version still held by snapshot kept', errors) == ['src/held', 'src/'], errors
assert re.findall(r'rm (\S+): the file was renamed', errors) == ['src/f00'], errors
assert requests['ChangeKeys'] > 0 and cairn('cat', 'outside') == 'x', requests
errors = cairn('rm', '--purge', '--yes', 'limited/f00', 'none', 'limited/f01', code=3)
assert errors.count('not found') == 1 and 'rm none' in errors, errors

cairn('rm', 'limited/f02', 'limited/f04')
cairn('quota', 'set', 'limited/', '--bytes', '1B')
errors = cairn('undo', 'limited', '--yes', code=1)
assert 'limited/f02: ' in errors and 'to resume:' in errors and 'to undo:' not in errors, errors
cairn('fsck')
";

#[test]
fn key_that_fails_in_a_batch_is_named_and_fails_alone() {
    run_counting("failing", FAILING_KEYS);
}

const READERS: &str = r"
import time
cairn('put', '-', 'large', data=b'x' * 100_000)
cairn('put', '-', 'empty')
def revoked():
    return served(nodes)['RevokeSession']
def wait_for_revocations(writers):
    deadline = time.monotonic() + 60
    while revoked() < writers * len(nodes):
        assert time.monotonic() < deadline, served(nodes)
        time.sleep(0.05)
wait_for_revocations(1)
for line, sessions in ('stat large', 0), ('cat empty', 0), ('cat large', 1), ('rm empty', 1):
    _, requests, _ = counted(line)
    assert requests['OpenSession'] == requests['CloseSession'] == sessions, (line, requests)
# Sessions are revoked in order, so those of the readers would precede this one.
cairn('put', '-', 'last', data=b'x' * 100_000)
wait_for_revocations(2)
assert revoked() < 3 * len(nodes), served(nodes)
";

#[test]
fn reader_opens_a_session_only_for_chunks_and_is_not_revoked() {
    run_counting("readers", READERS);
}
