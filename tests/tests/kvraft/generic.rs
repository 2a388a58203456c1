use std::time::Duration;

use cairn_master::store::LogLimits;
use cairn_tests::history::History;
use cairn_tests::linearizability::{STEPS_LIMIT, check};
use cairn_tests::network::FaultRates;
use cairn_tests::recording_client::RecordingClient;
use cairn_tests::scale::Scale;
use cairn_tests::store_group::{GroupOptions, StoreGroup, WAIT_TIMEOUT};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::load::{Load, LoadControl, chance};
use crate::nemesis::{crash_all, repartition};
use crate::short_logs::{wait_for_purge, wait_for_short_logs, wait_for_snapshot_install};
use crate::{LONG_LOG, SHORTEST_LOG, SHORTEST_LOG_ENTRIES};

/// Downtime of a crashed master.
const DOWNTIME: Duration = Duration::from_millis(300);
/// Number of completed operations that shows that the group has recovered.
const RECOVERY_OPERATIONS: u64 = 50;
/// An upper bound on the entries that only the elected master has in its log: its clients' requests in flight.
const MAX_UNREPLICATED_ENTRIES: u64 = 30;

/// The parameters of the generic KVRaft test.
#[derive(Debug, Clone, Copy)]
#[allow(clippy::struct_excessive_bools, reason = "the faults are independent and can be combined")]
pub(crate) struct GenericTest {
    pub(crate) servers: u64,
    pub(crate) clients: u64,
    /// Whether the network loses and delays requests.
    pub(crate) unreliable: bool,
    /// Whether the elected master crashes under load, and all masters crash at the end of each iteration.
    pub(crate) crashes: bool,
    /// Whether the masters are repeatedly partitioned into two random groups.
    pub(crate) partitions: bool,
    /// Whether the log is so short that all masters take snapshots and a crashed master needs one to catch up.
    pub(crate) snapshots: bool,
}

impl GenericTest {
    pub(crate) const RELIABLE: Self =
        Self { servers: 5, clients: 5, unreliable: false, crashes: false, partitions: false, snapshots: false };

    pub(crate) fn limits(&self) -> LogLimits {
        if self.snapshots { SHORTEST_LOG } else { LONG_LOG }
    }

    /// Runs the test. Each client appends tokens to its own key and checks that every read returns exactly those
    /// tokens. After each iteration, another client verifies every key.
    pub(crate) async fn run(self) {
        let scale = Scale::from_environment();
        let options = GroupOptions { size: self.servers, limits: self.limits(), seed: rand::random() };
        println!("network seed: {}", options.seed);
        let mut group = StoreGroup::start(&options).await;
        group.elected().await;
        let history = History::default();
        let reader = RecordingClient::new(0, group.client(0).await, &history);
        for iteration in 0..u64::from(scale.iterations) {
            let clients = connect(&group, iteration * self.clients, self.clients, &history).await;
            let load = Load::start(clients, append_and_read);
            self.inject_faults(&mut group, &load, scale.iteration).await;
            let written = timeout(WAIT_TIMEOUT, load.finish()).await.expect("some operations never completed");
            for ExpectedValue { key, value } in written {
                assert_eq!(reader.get(&key).await, value, "key {key:?} after iteration {iteration}");
            }
            self.check_logs(&group).await;
        }
        self.check_network(&group);
        check(&history.operations(), STEPS_LIMIT).unwrap();
    }

    /// Injects one iteration of faults under load. Afterwards, no link is cut and all masters are running.
    pub(crate) async fn inject_faults<T: Send + 'static>(
        &self,
        group: &mut StoreGroup,
        load: &Load<T>,
        duration: Duration,
    ) {
        group.network().set_rates(if self.unreliable { FaultRates::UNRELIABLE } else { FaultRates::RELIABLE });
        load.warm_up().await;
        let end = Instant::now() + duration;
        if self.crashes {
            self.crash_elected(group).await;
            timeout(WAIT_TIMEOUT, load.wait_for_operations(RECOVERY_OPERATIONS))
                .await
                .expect("the group did not recover from the crash");
        }
        if self.partitions {
            repartition(group, end).await;
        }
        tokio::time::sleep_until(end).await;
        load.stop();
        if self.partitions {
            group.network().heal();
            sleep(Duration::from_secs(1)).await;
        }
        if self.crashes {
            crash_all(group).await;
        }
    }

    /// Crashes the elected master and restarts it. With short logs, delays the restart until the other masters have
    /// purged the entries that it needs.
    async fn crash_elected(&self, group: &mut StoreGroup) {
        let elected = group.elected().await;
        let installed = group.snapshots_installed(elected);
        group.crash(elected).await;
        if !self.snapshots {
            sleep(DOWNTIME).await;
            return group.restart(elected).await;
        }
        let others = group.ids().into_iter().filter_map(|id| group.store(id));
        let last_index = others.map(|store| store.log_size().last_index).max().unwrap();
        wait_for_purge(group, last_index + MAX_UNREPLICATED_ENTRIES).await;
        group.restart(elected).await;
        wait_for_snapshot_install(group, elected, installed).await;
    }

    /// With snapshots enabled, asserts that every master has purged its log and is within the log limits.
    pub(crate) async fn check_logs(&self, group: &StoreGroup) {
        if self.snapshots && self.crashes {
            // Each restart resets the count to the next snapshot, and only a snapshot purges the log.
            let client = RecordingClient::new(0, group.client(0).await, &History::default());
            let writes = join_all((0..SHORTEST_LOG.snapshot_every).map(|_| client.put("filler", "")));
            timeout(WAIT_TIMEOUT, writes).await.expect("some writes never completed");
        }
        if self.snapshots {
            wait_for_purge(group, 0).await;
            wait_for_short_logs(group, &group.ids(), SHORTEST_LOG_ENTRIES).await;
        }
    }

    /// Asserts that the network faults affected at least one request. Otherwise the run is inconclusive.
    pub(crate) fn check_network(&self, group: &StoreGroup) {
        let stats = group.network().stats();
        println!("{stats:?}, {} crashes", group.crashes());
        if self.unreliable {
            assert!(
                stats.requests_lost > 0 && stats.responses_lost > 0,
                "inconclusive: no request or no response was lost"
            );
        }
        if self.partitions {
            assert!(stats.cut_off > 0, "inconclusive: no partition affected a request");
        }
    }
}

/// Connects `clients` clients with the IDs after `last_id`, each with its own connection and session.
pub(crate) async fn connect(group: &StoreGroup, last_id: u64, clients: u64, history: &History) -> Vec<RecordingClient> {
    let connecting = (last_id + 1..=last_id + clients)
        .map(|id| async move { RecordingClient::new(id, group.client(id).await, history) });
    join_all(connecting).await
}

/// A client's key and its expected final value.
pub(crate) struct ExpectedValue {
    key: String,
    value: String,
}

async fn append_and_read(client: RecordingClient, control: LoadControl) -> ExpectedValue {
    let key = format!("k{}", client.id());
    let mut value = String::new();
    client.put(&key, "").await;
    let mut appended = 0;
    while control.record_and_continue() {
        if chance(50) {
            let token = format!("x {} {appended} y", client.id());
            appended += 1;
            value.push_str(&token);
            client.append(&key, token).await;
        } else {
            assert_eq!(client.get(&key).await, value, "client {}", client.id());
        }
    }
    ExpectedValue { key, value }
}
