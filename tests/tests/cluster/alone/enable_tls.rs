//! Goal: no request fails while a cluster under load enables TLS with a rolling restart, changes its authority without
//! a restart, and disables TLS again.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cairn_fs::client::{Client, ClientOptions, Precondition};
use cairn_proto::records::{Attributes, Key};
use cairn_proto::security::{Authority, Credentials, Peer, Protection, write_secret};
use cairn_proto::wire::{MasterState, NodeState};
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::wait;
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

const MASTERS: u64 = 3;
/// One more than the layout needs, so that writes continue while a node restarts.
const NODES: u64 = 5;
const WRITERS: usize = 3;
const BLOB_BYTES: usize = 30_000;
const READY_DEADLINE: Duration = Duration::from_secs(40);
/// Blobs written in each state of the cluster.
const BLOBS_BETWEEN_CHANGES: usize = 30;

/// Clients that write and read.
struct Load {
    runtime: Runtime,
    stop: CancellationToken,
    written: Arc<AtomicUsize>,
    failures: Arc<Mutex<Vec<String>>>,
}

fn options(masters: &[String], key: Option<&Path>) -> ClientOptions {
    let protection = key.map(|key| Protection::new(&Credentials::read(key).unwrap(), false).unwrap());
    ClientOptions { protection, ..ClientOptions::new(masters.to_vec(), "test") }
}

async fn write_and_read(client: &Client, key: &Key) -> Result<(), String> {
    let bytes: Vec<u8> = key.as_str().bytes().cycle().take(BLOB_BYTES).collect();
    let mut writer = client.writer(key.clone(), Precondition::Absent, None);
    writer.write(&bytes).await.map_err(|error| format!("write: {error}"))?;
    writer.commit(Attributes::default()).await.map_err(|error| format!("commit: {error}"))?;
    let found = client.look_up(key).await.map_err(|error| format!("lookup: {error}"))?.ok_or("the key is missing")?;
    let read = client.reader(Arc::new(found)).read(0, BLOB_BYTES).await.map_err(|error| format!("read: {error}"))?;
    if read == bytes { Ok(()) } else { Err("wrong contents".to_owned()) }
}

impl Load {
    fn start(masters: &[String], key: Option<&Path>) -> Self {
        let runtime = Runtime::new().unwrap();
        let (stop, written) = (CancellationToken::new(), Arc::new(AtomicUsize::default()));
        let failures = Arc::new(Mutex::new(Vec::new()));
        for writer in 0..WRITERS {
            let (stop, written, failures) = (stop.clone(), Arc::clone(&written), Arc::clone(&failures));
            let options = options(masters, key);
            let name = format!("{}-{writer}", if key.is_some() { "with-key" } else { "plain" });
            runtime.spawn(async move {
                let client = Client::connect(options).await.unwrap();
                while !stop.is_cancelled() {
                    let number = written.fetch_add(1, Ordering::Relaxed);
                    let key = Key::try_from(format!("{name}-{number}-{}", rand::random::<u32>())).unwrap();
                    if let Err(why) = write_and_read(&client, &key).await {
                        failures.lock().push(format!("{key}: {why}"));
                    }
                }
                client.close().await;
            });
        }
        Self { runtime, stop, written, failures }
    }

    #[track_caller]
    fn wait_for_progress(&self) {
        let enough = self.written.load(Ordering::Relaxed) + BLOBS_BETWEEN_CHANGES;
        wait::until_true("more blobs are written", READY_DEADLINE, || self.written.load(Ordering::Relaxed) >= enough);
    }

    #[track_caller]
    fn end(self) {
        self.wait_for_progress();
        self.stop.cancel();
        self.runtime.shutdown_timeout(READY_DEADLINE);
        assert_eq!(*self.failures.lock(), Vec::<String>::new());
    }
}

/// Reconfigures and restarts each daemon in turn. A daemon stays down until the masters notice; otherwise they would
/// still report it as active while it restarts.
fn rolling_restart(cluster: &mut BareCluster, load: &Load, key: Option<&Path>, configure: impl Fn(&BareCluster, &str)) {
    for name in cluster.names() {
        configure(cluster, &name);
        if let Some(process) = cluster.process(&name) {
            process.signal(Signal::SIGTERM);
            cluster.wait_end(&name);
        }
        wait_serving(cluster, key, MASTERS + NODES - 1);
        cluster.start(&name);
        wait_serving(cluster, key, MASTERS + NODES);
    }
    load.wait_for_progress();
}

/// Waits until the masters report `expected` active daemons.
fn wait_serving(cluster: &BareCluster, key: Option<&Path>, expected: u64) {
    let (runtime, options) = (Runtime::new().unwrap(), options(&cluster.addresses(), key));
    wait::until_true(&format!("{expected} daemons are active"), READY_DEADLINE, || {
        let status = runtime.block_on(async { Client::connect(options.clone()).await?.status().await });
        status.is_ok_and(|status| {
            let nodes = status.nodes.iter().filter(|node| node.state() == NodeState::Active).count();
            let masters = status.masters.iter().filter(|master| master.state() == MasterState::Active).count();
            (masters + nodes) as u64 == expected
        })
    });
}

/// Credential files for masters, nodes and a client, issued by one authority. They may also trust other authorities.
struct CredentialFiles(PathBuf);

impl CredentialFiles {
    fn new(cluster: &BareCluster, name: &str, authority: &Authority, trusted: &[&Authority]) -> Self {
        let directory = cluster.root().join(name);
        fs::create_dir(&directory).unwrap();
        let certificate = |authority: &Authority| {
            let pem = authority.to_pem();
            pem[..pem.find("-----BEGIN PRIVATE").unwrap()].to_owned()
        };
        let others: String = trusted.iter().map(|authority| certificate(authority)).collect();
        for (kind, peer) in [("master", Peer::Master), ("node", Peer::Node), ("client", Peer::Administrator)] {
            write_secret(&directory.join(kind), &format!("{}{others}", authority.issue(peer).unwrap())).unwrap();
        }
        Self(directory)
    }

    fn of(&self, daemon: &str) -> PathBuf {
        self.0.join(daemon.split('-').next().unwrap())
    }

    /// Replaces the credential files of the running daemons with those of `others`.
    fn replace_with(&self, others: &Self) {
        for kind in ["master", "node"] {
            let next = self.0.join("next");
            fs::copy(others.0.join(kind), &next).unwrap();
            fs::rename(&next, self.0.join(kind)).unwrap();
        }
    }

    fn configure(&self, plaintext: bool) -> impl Fn(&BareCluster, &str) {
        move |cluster, name| {
            cluster.configure(name, "credentials", self.of(name).to_str().unwrap());
            cluster.configure(name, "plaintext", plaintext);
        }
    }
}

#[test]
#[ignore = "extends authority_is_replaced_without_copying_its_private_key"]
fn no_request_fails_while_tls_is_enabled_rotated_and_disabled() {
    let mut cluster = BareCluster::with_masters(MASTERS, "2+2", DaemonMode::Cairn);
    for number in 1..=NODES {
        cluster.add_node(&format!("node-{number}"), DaemonMode::Cairn);
    }
    cluster.start_all();
    wait_serving(&cluster, None, MASTERS + NODES);
    let masters = cluster.addresses();
    let [first, second] = [Authority::create().unwrap(), Authority::create().unwrap()];
    let own = CredentialFiles::new(&cluster, "own", &first, &[]);
    let trusting = CredentialFiles::new(&cluster, "trusting", &first, &[&second]);
    let changed = CredentialFiles::new(&cluster, "changed", &second, &[&first]);
    let other = CredentialFiles::new(&cluster, "other", &second, &[]);

    let load = Load::start(&masters, None);
    rolling_restart(&mut cluster, &load, None, own.configure(true));
    let with_key = Load::start(&masters, Some(&trusting.of("client")));
    load.end();
    let client = trusting.of("client");
    rolling_restart(&mut cluster, &with_key, Some(&client), own.configure(false));
    own.replace_with(&trusting);
    with_key.wait_for_progress();
    own.replace_with(&changed);
    // These clients do not trust the first authority, and afterwards the daemons no longer accept its clients.
    let with_other = Load::start(&masters, Some(&other.of("client")));
    with_other.wait_for_progress();
    with_key.end();
    own.replace_with(&other);
    let client = other.of("client");
    rolling_restart(&mut cluster, &with_other, Some(&client), own.configure(true));
    let load = Load::start(&masters, None);
    with_other.end();
    rolling_restart(&mut cluster, &load, None, |cluster, name| {
        cluster.unset(name, "credentials");
        cluster.unset(name, "plaintext");
    });
    load.end();
}
