//! Goal: masters can be added and removed while the cluster serves, and a removed master cannot rejoin.

use std::fs;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use cairn_proto::transport::ReservedAddress;
use cairn_tests::value_load::ValueLoad;
use cairn_tests::{ClusterOptions, DevCluster, ForegroundDaemon, wait, workload};
use rand::RngExt;
use serde::Deserialize;

/// Time allowed for a master to start listening, or to exit after its removal.
const END_DEADLINE: Duration = Duration::from_secs(30);
/// Time allowed for retries to complete an interrupted membership change.
const CHANGE_DEADLINE: Duration = Duration::from_mins(1);
/// Time allowed for service to resume after a kill.
const SERVICE_LIMIT: Duration = Duration::from_secs(5);
/// Maximum delay between starting a command and the kill. A membership change takes tens of milliseconds.
const KILLED_WITHIN_MS: u64 = 150;
const CLIENTS: u64 = 8;

#[derive(Debug, Deserialize)]
struct MasterLine {
    id: u64,
    address: String,
    role: String,
}

#[derive(Debug, Deserialize)]
struct Leader {
    address: String,
}

/// Starts a fourth master that is ready to be added, and waits until it listens.
fn start_fourth(cluster: &DevCluster) -> (ForegroundDaemon, ReservedAddress) {
    let held = ReservedAddress::on_loopback().unwrap();
    let address = held.address();
    let join: Vec<&str> = cluster.masters().split(',').collect();
    let config = format!(
        "id = 4\nname = \"master-4\"\ndir = \"{}\"\nlisten = \"{address}\"\njoin = {join:?}\n",
        cluster.data("master-4").display()
    );
    fs::write(cluster.dir().join("config/master-4.toml"), config).unwrap();
    let fourth = run_fourth(cluster);
    wait::until_true("the fourth master listens", END_DEADLINE, || TcpStream::connect(address).is_ok());
    (fourth, held)
}

/// Starts the fourth master from its existing configuration file.
fn run_fourth(cluster: &DevCluster) -> ForegroundDaemon {
    let file = cluster.dir().join("config/master-4.toml");
    let log = cluster.dir().join("log/master-4.log");
    ForegroundDaemon::start(&["master", "--config", file.to_str().unwrap()], &log)
}

fn masters(cluster: &DevCluster) -> Vec<MasterLine> {
    cluster.run(&["master", "list", "--json"]).expect_success().json()
}

#[test]
fn dead_master_is_replaced_online_and_cannot_rejoin() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    let files = workload::tree(&cluster.scratch_dir("tree"), 5, 5);
    let elected = cluster.elected();
    let dead = cluster.master_names().into_iter().find(|name| *name != elected).unwrap();
    let dead_id = dead.rsplit_once('-').unwrap().1.to_owned();
    let put = |number: usize| {
        cluster.run(&["put", files[number].path.to_str().unwrap(), &files[number].name]).expect_success();
    };
    put(0);
    cluster.kill(&dead);

    let (_fourth, held) = start_fourth(&cluster);
    let address = held.address().to_string();
    let added: MasterLine = cluster.run(&["master", "add", &address, "--json"]).expect_success().json();
    assert_eq!((added.id, added.role.as_str(), added.address.as_str()), (4, "voter", address.as_str()));
    put(1);
    cluster.run(&["master", "remove", &dead_id]).expect_success();
    let left = masters(&cluster);
    assert_eq!(left.len(), 3, "{left:?}");
    assert!(left.iter().all(|line| line.role == "voter" && line.id.to_string() != dead_id), "{left:?}");

    // The removed master may exit before `cairn dev start` sees it running, so the result is not checked.
    let started = cluster.dev_start(&dead);
    wait::until_true("the removed master learns of its removal and exits", END_DEADLINE, || {
        let daemons = cluster.daemons();
        cluster.log(&dead).contains("was removed")
            && daemons.iter().all(|daemon| daemon.name != dead || daemon.pid.is_none())
    });
    println!("{started}");
    put(2);

    cluster.run(&["master", "transfer-leader", "4"]).expect_success();
    let leader: Leader = cluster.run(&["master", "leader", "--json"]).expect_success().json();
    assert_eq!(leader.address, address);
    put(3);
    for file in files.iter().take(4) {
        let read = cluster.run(&["cat", &file.name]).expect_success();
        assert_eq!(read.stdout, fs::read(&file.path).unwrap(), "{}", file.name);
    }
    let again = cluster.run(&["master", "add", &cluster.address(&dead)]).expect_failure();
    assert!(again.stderr.contains("no master responds"), "{again}");
}

/// A cluster under load whose elected master is killed during each membership change.
struct MembershipTest<'c> {
    cluster: &'c DevCluster,
    load: &'c ValueLoad,
    fourth: ForegroundDaemon,
}

impl MembershipTest<'_> {
    /// Requests a change, kills and restarts the elected master meanwhile, and retries until the change succeeds.
    fn change(&mut self, arguments: &[&str]) {
        self.load.responses().require_load(Duration::from_secs(1));
        let elected = self.cluster.elected();
        let (cluster, load) = (self.cluster, self.load);
        let fourth = self.fourth.process();
        std::thread::scope(|scope| {
            let asked = scope.spawn(move || println!("{}", cluster.run(arguments)));
            let moment = Instant::now() + Duration::from_millis(rand::rng().random_range(0..KILLED_WITHIN_MS));
            wait::until_true("the kill is due", SERVICE_LIMIT, || Instant::now() >= moment);
            println!("{arguments:?}: {} before the kill", if asked.is_finished() { "finished" } else { "in flight" });
            let killed_at = Instant::now();
            if elected == "master-4" {
                fourth.kill();
            } else {
                cluster.kill(&elected);
            }
            println!(
                "{arguments:?}: {elected} killed, served after {:?}",
                load.wait_for_recovery(killed_at, SERVICE_LIMIT)
            );
        });
        if elected == "master-4" {
            self.fourth = run_fourth(self.cluster);
        } else {
            println!("{}", self.cluster.dev_start(&elected));
        }
        wait::until_true(&format!("{arguments:?} succeeds"), CHANGE_DEADLINE, || {
            self.cluster.run(arguments).succeeded()
        });
        self.load.wait_for_responses(300);
    }
}

#[test]
#[ignore = "extends dead_master_is_replaced_online_and_cannot_rejoin"]
fn membership_changes_survive_failover_under_load() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(1).layout("1+0"));
    let load = ValueLoad::start(cluster.addresses(), CLIENTS);
    load.warm_up();
    let (fourth, held) = start_fourth(&cluster);
    let mut fixture = MembershipTest { cluster: &cluster, load: &load, fourth };
    fixture.change(&["master", "add", &held.address().to_string()]);
    let elected = cluster.elected();
    let leaving = cluster.master_names().into_iter().find(|name| *name != elected).unwrap();
    let leaving_id = leaving.rsplit_once('-').unwrap().1.to_owned();
    fixture.change(&["master", "remove", &leaving_id]);
    wait::until_true("the removed master logs its removal", END_DEADLINE, || {
        cluster.log(&leaving).contains("was removed")
    });
    fixture.change(&["master", "transfer-leader", "4"]);
    let left = masters(&cluster);
    assert_eq!(left.len(), 3, "{left:?}");
    assert!(left.iter().all(|line| line.role == "voter" && line.id.to_string() != leaving_id), "{left:?}");
    let ended = load.end();
    println!("{} responses, longest pause {:?}", ended.responses.count(), ended.responses.longest_gap());
    ended.check();
}
