//! Goal: the users of a mount undo their own accidents without an access key, and gain nothing else by that.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use cairn_fs::client::proto::records::Attributes;
use cairn_fs::client::{Client, ClientError, Key, Precondition};
use cairn_fs::fuse::MountRelay;
use cairn_tests::{ClusterOptions, DevCluster, Mount, fuse, tools};
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};

const PRELUDE: &str = include_str!("shared_mount/prelude.sh");

const OWN_ACCIDENTS: &str = r#"
mkdir -m 711 m/home; install -d -m 700 -o 1001 m/home/ann; install -d -m 700 -o 1002 m/home/bob
install -d -m 2770 -g 2000 m/team
for user in ann bob; do $user "cd home/$user; mkdir -p work/sub; echo $user >work/sub/of-$user; echo 1 >notes"; done
bob 'umask 002; mkdir team/data; echo shared >team/data/table'
ann 'rm -r home/ann/work'; bob 'rm -r home/bob/work'
for user in ann bob; do
    $user "cd home/$user; cairn undo --yes"
    eventually $user $user "cat home/$user/work/sub/of-$user"
done

ann 'rm -r team/data'; ann 'cairn undo team --yes'
eventually '1002 2000 664' stat -c '%u %g %a' m/team/data/table
refused 'may not read' eve 'cairn changes team'

before=$(point); ann 'cd home/ann; echo 2 >notes; chmod -R 0 work 2>/dev/null || true; mv work old; touch new'
ann "cairn revert -r home/ann --at $before --yes"
eventually $'1\nnotes\nwork' ann 'cd home/ann; cat notes; ls'
ann 'cd home/ann; echo 3 >notes'; ann "cd home/ann; cairn revert notes --at $before; rm notes; cairn undelete notes"
eventually 1 cat m/home/ann/notes
ann 'cairn versions home/ann/notes' | grep 'revert (1001@'
ann 'cairn changes' | grep home/ann/

# A forbidden step stops a command before its first change, unless it only brings files back.
before=$(point); ann 'touch team/new'; bob 'umask 077; echo 1 >team/data/private'; ann 'rm team/data/table'
bob 'chmod 770 team/data'
refused 'may not change' ann "cairn revert -r team --at $before --yes"
same $'data\nnew' ls m/team
ann 'cairn undelete team/data/table'; eventually shared cat m/team/data/table; ann 'rm -rf team/data'
same team/data/private ann "cairn ls --deleted 'team/data/p*'"
refused 'may not read' ann 'cairn undo team --yes'
eventually table ls m/team/data

# A change that has hidden keys is not reported as undone.
install -d -m 733 m/team/drop; echo 1 >m/team/drop/secret; bob 'echo 1 >team/seen'; bob 'rm -f team/drop/secret team/seen'
number=$(bob 'cairn undo team --json || true' | sed 's/^{"preview":true,"change":\([0-9]*\).*/\1/')
refused 'team/drop/(hidden)' bob "cairn undo team --change $number --yes"
eventually 1 cat m/team/seen

# A file that was open on another mount when it was deleted returns with its later bytes.
mkdir other; CAIRN_ACCESS_KEY_FILE=$ADMINISTRATOR cairn mount other --masters $MASTERS -o directories --daemon
ann 'head -c 100000 /dev/zero >home/ann/log'; mkfifo go
python3 -Sc 'import os; os.write(os.open("other/home/ann/log", os.O_WRONLY), bytes(100005)); print(flush=True); open("go").read()' |
    { read -r; ann 'rm home/ann/log'; echo >go; }
eventually 1 eval 'cairn versions m/home/ann/log | grep -c refused'
ann 'cairn undo home/ann --yes'
eventually 100005 stat -c %s m/home/ann/log

# With an access key for one directory, the commands work within it.
cairn access-key create ann --all home/ann/ --authority "$AUTHORITY" --masters $MASTERS --access-key "$ADMINISTRATOR" -o ann.pem
chown 1001 ann.pem; ann 'rm home/ann/notes'
keyed="export CAIRN_ACCESS_KEY_FILE=$PWD/ann.pem CAIRN_MASTERS=$MASTERS; cd /"
ann "$keyed; cairn changes" | grep home/ann/
ann "$keyed; cairn undo --yes"
eventually 1 cat m/home/ann/notes
# A move beyond those rights is no deletion, and a copy would not reverse it.
ann 'mv home/ann/notes team/'
refused 'moved to a place that you may not read' ann "$keyed; cairn undo --yes"
same '' find m/home/ann -name notes
"#;

const PRIVATE_NAMES: &str = r#"
install -d -m 755 -o 1002 m/bob; install -d -m 1777 m/tmp; install -d -m 777 m/open
bob 'cd bob; mkdir -m 700 private; mkdir later was moved gone; chmod 700 was
    for name in private later was moved gone; do echo 1 >$name/$name-secret; done
    echo 1 >public; ln -s private/private-secret link; cd ..
    for name in open/closed open/taken open/edited tmp/sticky; do echo 1 >$name; done
    umask 077; echo 1 >open/unreadable'
before=$(point)
bob 'cd bob; echo 2 >public; rm was/was-secret later/later-secret; mv moved private/moved-secret
    chmod 700 later gone; chmod 755 was; rm -r gone; cd ..
    for name in open/closed open/taken open/unreadable tmp/sticky; do echo 2 >$name; done
    sed -i s/1/2/ open/edited; chmod 600 open/closed open/edited; mv open/taken bob/private/taken-secret'
sync m; state() { (cd m; find . -printf '%p %m %u %s\n' | sort; find . -type f | sort | xargs cat); }
expected=$(state)
{
    for command in 'changes --pause 0s --limit 1000' 'undo --all --limit 1000 --json' 'undo --all --limit 1000' \
        'versions open/taken' 'versions bob/link' "revert -r . --at $before" "revert -r . --at $before --yes" \
        "undelete -r . --yes" "undelete '*' --at $before" 'changes bob/was' 'changes bob/later' 'changes bob/moved'; do
        ann "cairn $command" || true
    done
    for change in $(cairn undo "$M" --all --limit 1000 --json | grep -o '"change":[0-9]*' | cut -d: -f2 | sort -u); do
        eve "cairn undo bob --all --overwrite --change $change --yes" || true
    done
} >seen 2>&1 || true
grep -q bob/public seen
if grep secret seen; then exit 1; fi
for name in open/closed open/taken open/edited open/unreadable bob/later/later-secret bob/was/was-secret \
    bob/gone/gone-secret bob/moved/moved-secret; do
    refused '' ann "cairn revert $name --at $before --yes"
done
for name in bob/public tmp/sticky; do refused 'may not change' ann "cairn revert $name --at $before --yes"; done
same "$expected" state
bob "cairn revert open/closed --at $before; cairn undelete bob/was/was-secret"
eventually $'1\n1' cat m/open/closed m/bob/was/was-secret
"#;

const CONTAINER: &str = r#"
mkdir -p m/volume volume; echo 1 >m/volume/former-secret; rm -r m/volume
mkdir -m 700 m/volume; mkdir m/other; echo 1 >m/other/secret; echo 1 >m/volume/own
export HOME=/nonexistent
# inside OPTION SCRIPT: runs as root without a network, where only the volume is mounted.
inside() {
    unshare --mount --net --uts bash -e -c "hostname container; mount --bind -o $1 m/volume volume; umount -l m; cd volume; $2"
}
mv m/other/secret m/volume/arrived; echo 1 >m/other/secret; rm m/other/secret
inside rw 'rm own'
refused read-only inside ro 'cairn undo --yes'
refused read-only inside ro 'cairn undelete own'
inside ro 'cairn changes; cairn versions own' >seen
inside rw 'cairn undo --yes; cairn undo --all --json || true; cairn undelete -r . --yes || true' >>seen 2>&1
grep -q own seen
if grep secret seen; then exit 1; fi
eventually $'arrived\nown' ls m/volume
same '' ls m/other
"#;

const FLAT: &str = r"
chmod 1777 m; mkdir -m 700 private; echo 1 >private/secret
CAIRN_ACCESS_KEY_FILE=$ADMINISTRATOR cairn put -r private s3://private/ --masters $MASTERS
ann 'echo ann >own'; bob 'echo bob >other'; ann 'rm own'; bob 'rm other'; rm m/private*secret
ann 'cairn undo --yes; cairn changes' >seen
eventually ann cat m/own
refused 'may not change' ann 'cairn undelete other'
if grep secret seen; then exit 1; fi
";

fn cluster() -> Option<DevCluster> {
    if !Uid::effective().is_root() {
        fuse::notice("skipped: only root can switch users");
        return None;
    }
    fuse::is_usable().then(|| DevCluster::start(ClusterOptions::small().secure()))
}

const UNFINISHED: &str = r#"
mkdir -m 755 m/home; install -d -m 700 -o 1001 m/home/ann; install -d -m 755 -o 1002 m/home/bob
ann 'echo old >home/ann/old'; sync m/home; mkdir other; mkfifo ready
CAIRN_ACCESS_KEY_FILE=$ADMINISTRATOR cairn mount other --masters $MASTERS -o directories,commit=200ms >ready &
crashed=$!; read -r <ready
python3 -Sc '
import os, signal
for name, user in ("ann/new", 1001), ("ann/old", 1001), ("bob/secret", 1002):
    handle = os.open(f"other/home/{name}", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    os.fchown(handle, user, user), os.write(handle, b"saved")
signal.pause()' & writer=$!
trap 'kill $writer' EXIT
for name in ann/new ann/old bob/secret; do
    eventually 1 eval "cairn versions m/home/$name | grep -c ' 5 .*unfinished'"
done
kill -9 $crashed
eventually $'home/ann/new\nhome/ann/old\nhome/bob/secret' ann 'cairn ls --unfinished'
same home/bob/secret bob 'cairn ls --deleted'

# The private directory did not have this name at the save.
mv m/home/ann m/home/anna; sync m/home
same home/bob/secret eve 'cairn ls --unfinished'
refused 'may not read' ann 'cairn undelete home/bob/secret'
refused 'would replace 1 existing file' ann 'cairn undelete --unfinished -r home/anna'
ann 'cairn undelete --unfinished -r home/anna --yes'; bob 'cairn undelete home/bob/secret'
eventually savedsavedsaved cat m/home/anna/new m/home/anna/old m/home/bob/secret
"#;

fn run_with(options: &str, script: &str) {
    let Some(cluster) = cluster() else { return };
    // Outside the cluster's directory, which other users cannot enter.
    let directory = tempfile::tempdir().unwrap();
    let [key, authority] = ["administrator", "authority"].map(|name| cluster.credentials(name).display().to_string());
    let variables = format!("export CAIRN_ACCESS_KEY_FILE='{key}' AUTHORITY='{authority}' OPTIONS={options}");
    tools::shell_in_namespace(&format!("{variables}\n{PRELUDE}{script}"), directory.path(), &cluster).expect_success();
}

#[test]
fn users_of_a_shared_mount_undo_their_own_accidents() {
    run_with("allow_other,directories", OWN_ACCIDENTS);
}

#[test]
fn history_shows_and_changes_nothing_that_the_modes_forbid() {
    run_with("allow_other,directories", PRIVATE_NAMES);
}

#[test]
fn users_of_a_shared_mount_restore_only_their_own_unfinished_versions() {
    run_with("allow_other,directories", UNFINISHED);
}

#[test]
fn root_in_a_container_stays_inside_its_volume() {
    run_with("allow_other,directories", CONTAINER);
}

#[test]
fn modes_hold_for_the_history_of_a_flat_mount() {
    run_with("allow_other", FLAT);
}

/// The mount must not rely on the checks of the commands.
#[test]
fn mount_refuses_the_requests_that_no_command_would_send() {
    let Some(cluster) = cluster() else { return };
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let key = cluster.credentials("administrator");
    let options = ["-o", "allow_other,directories", "--access-key", key.to_str().unwrap()];
    let mount = Mount::start(&directory.path().join("m"), cluster.masters(), &options, &directory.path().join("log"));
    let setup = "mkdir -p top/ann top/private outside; chmod 700 top/private; chown 1001 top/ann outside
        for name in top/ann/a top/ann/z top/private/secret top/closed top/public outside/own; do echo 1 >$name; done
        chown 1001 top/ann/* outside/own; chown 1002 top/closed; chmod 600 top/closed; sync .";
    tools::shell(setup, mount.path(), cairn_tests::COMMAND_DEADLINE).expect_success();
    let top = mount.path().join("top");
    // The identity for files belongs to a thread, and to the threads that it starts.
    let as_ann = move || {
        setfsgid(Gid::from_raw(1001));
        setfsuid(Uid::from_raw(1001));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let relay = Arc::new(MountRelay::connect(&top).unwrap());
        runtime.block_on(async { Box::pin(send_requests(&Client::through(relay, "test").await.unwrap())).await });
    };
    std::thread::spawn(as_ann).join().unwrap();
}

async fn send_requests(client: &Client) {
    #[track_caller]
    fn denied<T>(result: Result<T, ClientError>) {
        let error = result.err();
        assert!(matches!(error, Some(ClientError::AccessDenied { .. })), "{error:?}");
    }
    let key = |text: &str| Key::try_from(text).unwrap();
    let [own, public, closed] = ["top/ann/a", "top/public", "top/closed"].map(key);
    let entry = async |key: &Key| client.entry(key).await.unwrap().unwrap();
    for hidden in ["top/private/secret", "top/private/missing", "outside/own"].map(key) {
        denied(client.entry(&hidden).await);
        denied(client.versions(&hidden).await);
        denied(client.delete(&hidden, Precondition::None).await);
        denied(client.rename(&own, &hidden, true).await);
    }
    let page = client.list("top/*{secret,a}", None, 2).await.unwrap();
    assert_eq!((page.keys.len(), page.continue_after), (1, None), "a cursor shows a hidden key");
    assert_eq!(client.read_version((&public, entry(&public).await), 0, 9).await.unwrap(), "1\n");
    denied(client.read_version((&closed, entry(&closed).await), 0, 9).await);
    denied(client.read_version((&public, entry(&closed).await), 0, 9).await);
    denied(client.look_up(&closed).await);
    denied(client.look_up_blob(entry(&closed).await).await);
    denied(client.delete(&public, Precondition::None).await);
    denied(client.rename(&public, &key("top/ann/b"), true).await);
    denied(client.rename_directory(&key("top/private/"), &key("top/ann/b/"), true).await);
    let (mine, theirs) = (entry(&own).await, entry(&public).await);
    denied(client.set_attributes(&public, theirs.blob, Attributes { mode: 0o666, ..theirs.attributes }).await);
    denied(client.set_attributes(&own, mine.blob, Attributes { uid: 0, ..mine.attributes }).await);
    denied(client.set_attributes(&own, mine.blob, Attributes { gid: 2000, ..mine.attributes }).await);
    client.set_attributes(&own, mine.blob, Attributes { mode: 0o600, ..mine.attributes }).await.unwrap();
    denied(client.purge(&own).await);
    denied(client.get_value(&key("cairn/directory")).await);
    assert!(client.status().await.unwrap().nodes.is_empty());
}
