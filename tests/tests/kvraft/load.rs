use cairn_tests::recording_client::RecordingClient;
use cairn_tests::store_group::WAIT_TIMEOUT;
use rand::RngExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Number of operations that must complete before a fault.
const WARM_UP_OPERATIONS: u64 = 50;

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

    /// Waits until the group serves the load, so that a fault hits requests in flight.
    pub(crate) async fn warm_up(&self) {
        timeout(WAIT_TIMEOUT, self.wait_for_operations(WARM_UP_OPERATIONS)).await.expect("the group does not serve");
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
