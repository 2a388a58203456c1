use std::{io, thread};

use cairn_proto::transport::{self, Services};
use futures_util::StreamExt;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::{DRAIN_TIMEOUT, RunError, STREAMS_PER_CONNECTION};

/// A thread with its own runtime that serves connections received through a channel.
pub(super) struct ServingThread {
    end: oneshot::Receiver<()>,
}

impl ServingThread {
    /// Starts the thread. It serves until `stop` is cancelled, then briefly drains in-flight requests.
    pub(super) fn start(
        services: Services,
        connections: mpsc::Receiver<std::net::TcpStream>,
        stop: CancellationToken,
    ) -> Result<Self, RunError> {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(RunError::ServingThread)?;
        let (ended, end) = oneshot::channel();
        let work = move || {
            run(runtime, services, connections, stop);
            if ended.send(()).is_err() {
                tracing::debug!("the serving thread ended after its owner was dropped");
            }
        };
        thread::Builder::new().name("serving".to_owned()).spawn(work).map_err(RunError::ServingThread)?;
        Ok(Self { end })
    }

    /// Waits until the thread and all its tasks have ended. Fails if the thread panicked.
    pub(super) async fn ended(self) -> Result<(), RunError> {
        let panicked = |_| RunError::ServingThread(io::Error::other("the thread panicked"));
        self.end.await.map_err(panicked)
    }
}

fn run(
    runtime: Runtime,
    services: Services,
    connections: mpsc::Receiver<std::net::TcpStream>,
    stop: CancellationToken,
) {
    let incoming = ReceiverStream::new(connections).map(TcpStream::from_std);
    runtime.block_on(transport::serve_tcp(services, STREAMS_PER_CONNECTION, incoming, stop, DRAIN_TIMEOUT));
    // Dropping the runtime waits for blocking tasks, which may use the store. The store cancels their scans at
    // shutdown.
    drop(runtime);
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};
    use tokio_util::sync::CancellationToken;

    use super::{Services, ServingThread};

    #[tokio::test]
    async fn serving_thread_ends_when_its_connection_channel_closes() {
        let (sender, connections) = mpsc::channel(1);
        let thread = ServingThread::start(Services::default(), connections, CancellationToken::new()).unwrap();
        drop(sender);
        thread.ended().await.unwrap();
    }

    #[tokio::test]
    async fn a_panic_is_an_error() {
        let (ended, end) = oneshot::channel();
        let panicking = std::thread::spawn(move || {
            let _ended = ended;
            panic!("deliberate test panic");
        });
        assert!(panicking.join().is_err());
        ServingThread { end }.ended().await.unwrap_err();
    }
}
