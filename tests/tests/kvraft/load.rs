use std::time::Duration;

use cairn_tests::recording_client::RecordingClient;
use rand::RngExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Minimum operations per second before a fault. A run with less load is inconclusive.
const MIN_RATE: f64 = 50.0;
/// Duration of one rate measurement.
const MEASUREMENT_PERIOD: Duration = Duration::from_secs(1);
/// Maximum number of rate measurements.
const MAX_MEASUREMENTS: usize = 5;

/// A set of client tasks that send requests until they are stopped.
pub(crate) struct Load<T> {
    stop: watch::Sender<bool>,
    tasks: JoinSet<T>,
    operations: watch::Sender<u64>,
}

/// A client task's handle to the stop flag and the operation counter.
#[derive(Clone)]
pub(crate) struct LoadControl {
    stop: watch::Receiver<bool>,
    operations: watch::Sender<u64>,
}

impl LoadControl {
    /// Counts a completed operation. Returns true if the client should continue.
    pub(crate) fn record_and_continue(&self) -> bool {
        self.operations.send_modify(|operations| *operations += 1);
        !*self.stop.borrow()
    }
}

impl<T: Send + 'static> Load<T> {
    /// Spawns `work` for each client.
    pub(crate) fn start<W: Future<Output = T> + Send + 'static>(
        clients: impl IntoIterator<Item = RecordingClient>,
        work: impl Fn(RecordingClient, LoadControl) -> W,
    ) -> Self {
        let stop = watch::Sender::new(false);
        let operations = watch::Sender::new(0);
        let mut tasks = JoinSet::new();
        for client in clients {
            tasks.spawn(work(client, LoadControl { stop: stop.subscribe(), operations: operations.clone() }));
        }
        Self { stop, tasks, operations }
    }

    /// Waits for a second in which the load reaches the minimum rate, and panics if there is none. Tries several times,
    /// because the machine may stall for a second.
    pub(crate) async fn require_min_rate(&self) {
        let mut rates = Vec::new();
        while rates.len() < MAX_MEASUREMENTS && rates.iter().all(|rate| *rate < MIN_RATE) {
            rates.push(self.measure_rate().await);
        }
        println!("operations per second before the fault: {rates:.0?}");
        assert!(
            rates.iter().any(|rate| *rate >= MIN_RATE),
            "inconclusive: {rates:.0?} operations per second, need {MIN_RATE}"
        );
    }

    async fn measure_rate(&self) -> f64 {
        let (before, started) = (*self.operations.borrow(), Instant::now());
        sleep(MEASUREMENT_PERIOD).await;
        #[allow(clippy::cast_precision_loss, reason = "the count for one second is small")]
        let operations = (*self.operations.borrow() - before) as f64;
        operations / started.elapsed().as_secs_f64()
    }

    /// Waits until `more` further operations have completed.
    pub(crate) async fn wait_for_operations(&self, more: u64) {
        let mut operations = self.operations.subscribe();
        let enough = *operations.borrow_and_update() + more;
        operations.wait_for(|operations| *operations >= enough).await.expect("the operation counter was dropped");
    }

    /// Signals the clients to start no further operations.
    pub(crate) fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Stops the clients, waits for their last operations, and returns their results.
    pub(crate) async fn finish(self) -> Vec<T> {
        self.stop();
        self.tasks.join_all().await
    }
}

/// Returns true with a probability of `percent` percent.
pub(crate) fn chance(percent: u32) -> bool {
    rand::rng().random_range(0..100) < percent
}
