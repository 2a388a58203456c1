use cairn_proto::ids::{BootId, MasterId};
use tokio::sync::mpsc;

use super::{
    AppliedLease, Arc, Command, CommitError, Duration, Epoch, Incarnation, Instant, LeaderStatus, LeaseHolder,
    LeaseInputs, LeaseKeeper, LeaseOptions, LeaseRecord, LeaseStore, async_trait, oneshot, sleep_until, watch,
};
use crate::clock::SystemClock;

/// A store that reports the time of each write, and applies none.
struct Observed {
    received_at: Instant,
    writes: mpsc::UnboundedSender<Instant>,
}

#[async_trait]
impl LeaseStore for Observed {
    async fn write_lease(&self, _command: Command, _limit: Duration) -> Result<(), CommitError> {
        self.writes.send(Instant::now()).unwrap();
        std::future::pending().await
    }

    fn last_received(&self) -> Instant {
        self.received_at
    }
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_failed_leader_begins_when_its_last_write_was_received() {
    let (options, period) = (LeaseOptions::default(), Duration::from_secs(10));
    let received_at = Instant::now() + Duration::from_secs(1);
    let applied_at = received_at + Duration::from_secs(6);
    let (lease, cluster, leads) = (watch::Sender::new(None), watch::Sender::new(None), watch::Sender::new(false));
    let inputs = LeaseInputs { lease: lease.subscribe(), cluster: cluster.subscribe(), leads: leads.subscribe() };
    let incarnation = Incarnation { master: MasterId::generate(), boot: BootId::generate() };
    let holder =
        LeaseHolder { incarnation, master: 1, address: "a:1".to_owned(), options, wall_clock: Arc::new(SystemClock) };
    let ((writes, mut written), (_stop, stopped)) = (mpsc::unbounded_channel(), oneshot::channel());
    let status = watch::Sender::new(LeaderStatus::Following { elected: None });
    tokio::spawn(LeaseKeeper::new(holder, inputs, Observed { received_at, writes }, status).run(stopped));

    sleep_until(applied_at).await;
    let record = LeaseRecord {
        leader: MasterId::generate(),
        boot: BootId::generate(),
        epoch: Epoch(1),
        start_at_ms: 0,
        end_at_ms: 1,
        version: 1,
        master: 2,
        address: "b:1".to_owned(),
        period,
    };
    lease.send_replace(Some(AppliedLease { record, version: 1, seen_at: applied_at }));
    sleep_until(applied_at + Duration::from_secs(1)).await;
    leads.send_replace(true);
    assert_eq!(written.recv().await, Some(received_at + period + options.buffer));
}
