//! Tests of membership changes while a master is unreachable.

use tokio::time::timeout;

use super::super::{AdministrationError, ChangeError, LogOptions, MemberState};
use super::harness::{Cluster, TIMEOUT};
use super::put;

#[tokio::test(flavor = "multi_thread")]
async fn transfer_to_unreachable_master_is_refused() {
    let mut cluster = Cluster::start(3, LogOptions::default()).await;
    let (elected, _) = cluster.stable_leader().await;
    let dead = (cluster.number_of(&elected) + 1) % 3;
    let id = dead as u64 + 1;
    cluster.kill(dead).await;
    let unreachable = async {
        let answers =
            || elected.members_status().iter().any(|it| it.member.id == id && it.state == MemberState::Active);
        while answers() {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, unreachable).await.expect("the killed master is still reported as active");

    let refused = cluster.change(|store| async move { store.transfer_to(id).await }).await;
    let Err(AdministrationError::Change(ChangeError::Refused { why })) = refused else { panic!("{refused:?}") };
    assert!(why.contains("does not respond"), "{why}");
    cluster.commit(put("key/a", "1")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_learner_stops_after_restart() {
    // Three other masters keep a quorum even if the new one becomes a voter before it is killed.
    let mut cluster = Cluster::start(3, LogOptions::default()).await;
    cluster.stable_leader().await;
    let number = cluster.add().await;
    let id = number as u64 + 1;
    let named = async {
        while cluster.store(number).members_status().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, named).await.expect("the new master did not receive the membership");
    // Usually killed as a learner, so its own log never records the removal.
    cluster.kill(number).await;
    cluster.change(|store| async move { store.remove_master(id).await }).await.unwrap();
    cluster.restart(number).await;
    let fatal =
        timeout(TIMEOUT, cluster.store(number).fatal()).await.expect("the master must stop with a fatal error").why;
    assert!(fatal.contains("was removed"), "{fatal}");
}
