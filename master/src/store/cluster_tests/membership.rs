//! Tests of membership changes under write load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::super::raft::PROBE_AFTER;
use super::super::{
    AdministrationError, ChangeError, Epoch, LeaderStatus, LogOptions, MemberState, ReplicatedStore, Store,
};
use super::harness::{Cluster, LONG_LEASE, elected_epoch};
use super::put;

const TIMEOUT: Duration = Duration::from_secs(20);
/// No follower starts an election before this timeout.
const SHORTEST_ELECTION_TIMEOUT: Duration = PROBE_AFTER;

/// A background task that commits commands on the elected master until it is stopped.
struct Writer {
    stop: Arc<AtomicBool>,
    written: watch::Receiver<u64>,
    task: JoinHandle<()>,
}

impl Writer {
    fn start(stores: Vec<Arc<ReplicatedStore>>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let (count, written) = watch::channel(0);
        let task = tokio::spawn(async move {
            while !stopped.load(Ordering::Relaxed) {
                for store in &stores {
                    let Some(epoch) = elected_epoch(&store.leader_status().borrow()) else { continue };
                    let value = count.borrow().to_string();
                    if store.commit(epoch, put("key/counter", &value)).await.is_ok() {
                        count.send_modify(|written| *written += 1);
                    }
                }
                tokio::task::yield_now().await;
            }
        });
        Self { stop, written, task }
    }

    /// Waits until a command proposed after this call is acknowledged.
    async fn wait_for_progress(&mut self) {
        let now = *self.written.borrow_and_update();
        // The first command may already have been in flight.
        let further = self.written.wait_for(|written| *written >= now + 2);
        timeout(TIMEOUT, further).await.expect("writes must continue").unwrap();
    }

    async fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        timeout(TIMEOUT, self.task).await.expect("the writer must stop").unwrap();
    }
}

fn refusal<T: std::fmt::Debug>(response: Result<T, AdministrationError>) -> String {
    match response {
        Err(AdministrationError::Change(ChangeError::Refused { why })) => why,
        other => panic!("{other:?}"),
    }
}

/// Grows a group from one master to five under write load, and returns the number of elections. Also checks that the
/// two newest masters count toward the quorum.
async fn grow() -> u64 {
    let mut cluster = Cluster::start_with(1, LogOptions::default(), LONG_LEASE).await;
    let (elected, _) = cluster.elected().await;
    let mut writer = Writer::start(vec![Arc::clone(&elected)]);
    let term = elected.group().term();
    for size in 2..=5 {
        let number = cluster.add().await;
        cluster.wait_for_voters(0, size).await;
        writer.wait_for_progress().await;
        let applied = elected.view().unwrap().applied_index();
        timeout(TIMEOUT, cluster.store(number).wait_applied(applied)).await.expect("the new master must catch up");
    }
    let elections = elected.group().term() - term;
    writer.stop().await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    cluster.commit(put("key/a", "1")).await;
    elections
}

#[tokio::test(flavor = "multi_thread")]
async fn group_grows_to_five_under_load() {
    // Retry in case the test machine stalls for an election timeout. Disruptive growth would fail every attempt.
    let mut all = Vec::new();
    while all.len() < 3 && all.iter().all(|elections| *elections > 0) {
        all.push(grow().await);
    }
    assert!(all.contains(&0), "elections per attempt: {all:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_master_cannot_rejoin() {
    let mut cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let leader = cluster.number_of(&elected);
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut writer = Writer::start(vec![Arc::clone(&elected)]);
    let left_in_term = cluster.store(dead).group().term();
    cluster.kill(dead).await;
    writer.wait_for_progress().await;
    cluster.add().await;
    cluster.disable_elections();
    cluster.wait_for_voters(leader, 4).await;
    let id = dead as u64 + 1;
    cluster.change(|store| async move { store.remove_master(id).await }).await.unwrap();
    cluster.wait_for_voters(leader, 3).await;
    cluster.change(|store| async move { store.remove_master(id).await }).await.expect("removal must be idempotent");

    cluster.restart(dead).await;
    let back = cluster.store(dead);
    let fatal = timeout(TIMEOUT, back.fatal()).await.expect("the master must stop with a fatal error").why;
    assert!(fatal.contains("was removed"), "{fatal}");
    writer.wait_for_progress().await;
    writer.stop().await;
    assert_eq!(back.group().term(), left_in_term, "the removed master started an election");
    elected.commit(epoch, put("key/a", "1")).await.unwrap();
    assert!(matches!(*back.leader_status().borrow(), LeaderStatus::Following { .. }));
    assert!(back.members_status().len() == 3 && cluster.store(other).members_status().len() == 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn wiped_master_cannot_reuse_its_id() {
    let mut cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let wiped = (cluster.number_of(&elected) + 1) % 3;
    elected.commit(epoch, put("key/a", "1")).await.unwrap();
    cluster.kill(wiped).await;
    cluster.wipe(wiped);
    cluster.restart(wiped).await;
    let fatal =
        timeout(TIMEOUT, cluster.store(wiped).fatal()).await.expect("the master must stop with a fatal error").why;
    assert!(fatal.contains("another disk"), "{fatal}");
    let refused = cluster.request_vote(wiped, {
        let header = cluster.header(cluster.number_of(&elected), wiped);
        let known = elected.members_status().into_iter().find(|status| status.member.id == wiped as u64 + 1).unwrap();
        cairn_proto::wire::RaftHeader { target_disk: known.disk.to_wire(), ..header }
    });
    assert_eq!(
        refused.await.unwrap_err().code(),
        tonic::Code::FailedPrecondition,
        "the wiped master voted on behalf of its old disk"
    );
    elected.commit(epoch, put("key/a", "2")).await.unwrap();
    assert_eq!(cluster.store(wiped).group().term(), 0, "the wiped master started an election");
    assert_eq!(cluster.store(wiped).view().unwrap().applied_index(), 0, "the wiped master applied log entries");
}

#[tokio::test(flavor = "multi_thread")]
async fn master_with_directory_of_another_cluster_is_refused() {
    // The directory of a single-master cluster would elect itself and serve another cluster's data.
    for size in [1, 3] {
        let mut cluster = Cluster::start(3, LogOptions::default()).await;
        let before = cluster.commit(put("key/a", "1")).await;
        let mut other = Cluster::start(size, LogOptions::default()).await;
        let foreign = other.commit(put("key/b", "1")).await;
        // A master knows its cluster only once it has applied that far.
        for (stores, index) in [(cluster.stores(), before), (other.stores(), foreign)] {
            for store in stores {
                timeout(TIMEOUT, store.wait_applied(index)).await.expect("a master did not catch up");
            }
        }
        cluster.kill(0).await;
        other.kill(0).await;
        cluster.wipe(0);
        std::fs::rename(other.dir(0), cluster.dir(0)).unwrap();
        cluster.restart(0).await;

        let fatal =
            timeout(TIMEOUT, cluster.store(0).fatal()).await.expect("the master must stop with a fatal error").why;
        let theirs = cluster.store(1).cluster().unwrap().to_string();
        assert!(fatal.contains("the directory of master 1") && fatal.contains(&theirs), "{fatal}");
        cluster.kill(0).await;
        assert!(cluster.commit(put("key/a", "2")).await > before);
        assert!(
            cluster.store(1).view().unwrap().get(b"key/b").unwrap().is_none(),
            "data of the other cluster was replicated"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_requires_all_initial_members() {
    let mut cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let committed = elected.commit(epoch, put("key/a", "1")).await.unwrap();
    // A master that has not applied this far knows neither its membership nor its cluster after a restart.
    for store in cluster.stores() {
        timeout(TIMEOUT, store.wait_applied(committed.index)).await.expect("a master did not catch up");
    }
    let id = elected.cluster();
    drop(elected);
    for number in 0..3 {
        cluster.kill(number).await;
    }
    // Two empty disks form a quorum of a new group, but the third master knows the existing group.
    cluster.wipe(0);
    cluster.wipe(1);
    cluster.restart(0).await;
    cluster.restart(1).await;
    let nobody = timeout(Duration::from_secs(2), cluster.elected());
    assert!(nobody.await.is_err(), "a second group was bootstrapped");
    cluster.restart(2).await;
    let fatal = timeout(TIMEOUT, cluster.store(0).fatal()).await.expect("the master must stop with a fatal error").why;
    assert!(fatal.contains("another disk"), "{fatal}");
    assert_eq!(cluster.store(2).cluster(), id);
}

#[tokio::test(flavor = "multi_thread")]
async fn reused_ids_and_invalid_changes_are_refused() {
    let mut cluster = Cluster::start_with(1, LogOptions::default(), LONG_LEASE).await;
    let (elected, _) = cluster.stable_leader().await;
    let number = cluster.add().await;
    cluster.disable_elections();
    cluster.wait_for_voters(0, 2).await;
    cluster.change(|store| async move { store.remove_master(2).await }).await.unwrap();
    assert_eq!(elected.highest_master(), 2, "a state mark must not fall below an earlier one");
    cluster.kill(number).await;
    cluster.wipe(number);
    cluster.restart(number).await;
    let address = cluster.address(number);
    let refused = refusal(elected.add_master(&address).await);
    assert!(refused.contains("id 3"), "{refused}");
    let fatal =
        timeout(TIMEOUT, cluster.store(number).fatal()).await.expect("the master must stop with a fatal error").why;
    assert!(fatal.contains("used before"), "{fatal}");
    assert_eq!(
        elected.add_master(&cluster.address(0)).await.unwrap(),
        1,
        "adding an existing member must be idempotent"
    );
    let nobody = elected.add_master("127.0.0.1:1").await;
    assert!(matches!(nobody, Err(AdministrationError::NoMaster { .. })), "{nobody:?}");
    assert!(refusal(elected.remove_master(1).await).contains("only voter"));
    assert!(refusal(elected.remove_master(9).await).contains("no master 9"));
}

/// Transfers leadership to `successor` and waits until it is elected after `epoch`. Another master may win only if the
/// machine stalled for an election timeout; the transfer is then retried.
async fn transfer_and_wait(cluster: &Cluster, successor: u64, mut epoch: Epoch) -> (Arc<ReplicatedStore>, Epoch) {
    for _ in 0..5 {
        let asked = Instant::now();
        cluster.change(|store| async move { store.transfer_to(successor).await }).await.unwrap();
        let (elected, later) = cluster.elected_after(epoch).await;
        if cluster.number_of(&elected) as u64 + 1 == successor && *elected.group().leads().borrow() {
            return (elected, later);
        }
        let took = asked.elapsed();
        assert!(took >= SHORTEST_ELECTION_TIMEOUT, "a master other than {successor} was elected after {took:?}");
        epoch = later;
    }
    panic!("master {successor} was never elected");
}

#[tokio::test(flavor = "multi_thread")]
async fn elected_master_can_be_transferred_and_removed() {
    let cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.elected().await;
    let successor = ((cluster.number_of(&elected) + 1) % 3) as u64 + 1;
    let (chosen, later) = transfer_and_wait(&cluster, successor, epoch).await;
    cluster.commit(put("key/a", "1")).await;

    cluster.change(|store| async move { store.remove_master(successor).await }).await.unwrap();
    let (next, last) = cluster.elected_after(later).await;
    assert_ne!(cluster.number_of(&next) as u64 + 1, successor);
    cluster.commit(put("key/a", "2")).await;
    assert_eq!(next.members_status().len(), 2);
    let fatal = timeout(TIMEOUT, chosen.fatal()).await.expect("the master must stop with a fatal error").why;
    assert!(fatal.contains("was removed"), "{fatal}");
    assert!(last > Epoch(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_waits_for_followers_before_refusing_removal() {
    let mut cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.elected().await;
    let removed = cluster.number_of(&elected);
    let (next, late) = ((removed + 1) % 3, (removed + 2) % 3);
    cluster.kill(late).await;
    let (chosen, _) = transfer_and_wait(&cluster, next as u64 + 1, epoch).await;
    let unheard = chosen.members_status().into_iter().find(|status| status.member.id == late as u64 + 1).unwrap();
    assert_eq!(unheard.state, MemberState::Unreachable);

    let removing = tokio::spawn(async move { chosen.remove_master(removed as u64 + 1).await });
    cluster.restart(late).await;
    removing.await.unwrap().unwrap();
    assert_eq!(cluster.store(next).members_status().len(), 2);
}
