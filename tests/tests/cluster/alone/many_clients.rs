//! Goal: a newly elected master serves a thousand clients that reconnect at once, and stays elected.

use std::time::Instant;

use bytes::Bytes;
use cairn_fs::client::{Client, ClientOptions};
use cairn_proto::records::Key;
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use futures_util::future::join_all;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::runtime::Runtime;

const CLIENTS: usize = 1000;
/// The log line at the start of a period as the elected master.
const ELECTED: &str = "is elected and serving";

#[test]
#[ignore = "extends copies_survive_death_of_elected_master"]
fn thousand_clients_reconnect_without_a_second_election() {
    let (_, descriptors) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, descriptors, descriptors).unwrap();
    let mut cluster = BareCluster::with_masters(3, "1+0", DaemonMode::Cairn);
    cluster.start_all();
    let runtime = Runtime::new().unwrap();
    let connect = |number| Client::connect(ClientOptions::new(cluster.addresses(), format!("client {number}")));
    let clients: Vec<Client> =
        runtime.block_on(join_all((0..CLIENTS).map(connect))).into_iter().map(Result::unwrap).collect();
    let key = Key::try_from("count".to_owned()).unwrap();
    let append_all = || {
        let appends = clients.iter().map(|client| client.append_value(&key, Bytes::from_static(b"x")));
        runtime.block_on(join_all(appends)).into_iter().for_each(Result::unwrap);
    };
    append_all();

    let elections = |cluster: &BareCluster| -> usize {
        cluster.names().iter().map(|name| cluster.read_log(name).matches(ELECTED).count()).sum()
    };
    let is_elected = |log: String| log.rfind(ELECTED) > log.rfind("is no longer elected");
    let elected = cluster.names().into_iter().find(|name| is_elected(cluster.read_log(name))).unwrap();
    let (before, start) = (elections(&cluster), Instant::now());
    cluster.kill(&elected);
    append_all();
    println!("all clients were served {:?} after the kill", start.elapsed());
    append_all();
    assert_eq!(runtime.block_on(clients[0].get_value(&key)).unwrap().unwrap().len(), 3 * CLIENTS);
    assert_eq!(elections(&cluster), before + 1);
}
