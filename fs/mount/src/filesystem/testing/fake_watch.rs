use async_trait::async_trait;
use cairn_client::{ClientError, WatchEvent};
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::filesystem::store::Watch;

/// The maximum number of events that a fake watch buffers.
const EVENTS_LIMIT: usize = 64;

/// A watch that reports the events that a test injects.
pub(crate) struct FakeWatch(Receiver<Result<WatchEvent, ClientError>>);

/// The watches of a fake store, and the log indexes of the store's own changes.
#[derive(Default)]
pub(crate) struct FakeWatches {
    watches: Vec<Sender<Result<WatchEvent, ClientError>>>,
    pub(super) own_changes: Vec<u64>,
}

impl FakeWatches {
    pub(crate) fn watch(&mut self) -> FakeWatch {
        let (events, reported) = channel(EVENTS_LIMIT);
        self.watches.retain(|watch| !watch.is_closed());
        self.watches.push(events);
        FakeWatch(reported)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.watches.iter().all(Sender::is_closed)
    }

    pub(crate) fn send_event(&self, event: &Result<WatchEvent, ClientError>) {
        for watch in &self.watches {
            watch.try_send(event.clone()).expect("the watch must be open and its buffer not full");
        }
    }
}

#[async_trait]
impl Watch for FakeWatch {
    async fn next(&mut self) -> Result<WatchEvent, ClientError> {
        match self.0.recv().await {
            Some(event) => event,
            None => std::future::pending().await,
        }
    }
}
