//! Two-thread serving: the Raft thread serves the first connections, and a second thread serves the rest.

use std::io;
use std::sync::Arc;

use cairn_proto::transport::{self, Services};
use futures_util::{FutureExt, Stream, StreamExt, stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpIncoming;

use super::serving_thread::ServingThread;
use super::slot_socket::SlotSocket;
use super::{DRAIN_TIMEOUT, RunError, STREAMS_PER_CONNECTION};

/// Maximum number of connections served on the Raft thread. With few connections, a thread handoff per request adds
/// more latency than the second thread saves. Other masters connect early, so they usually get one of these slots.
pub(super) const RAFT_THREAD_CONNECTIONS: usize = 32;
/// Capacity of the channel that passes connections to the second thread.
const HANDOVER_QUEUE_LENGTH: usize = 16;

/// Serves over TCP on this thread and a second thread until `stop` is cancelled, then briefly drains in-flight
/// requests.
pub(super) async fn serve(services: Services, listener: TcpListener, stop: CancellationToken) -> Result<(), RunError> {
    let stop_thread = stop.child_token();
    let _stopped_with_this = stop_thread.clone().drop_guard();
    let (handed_over, connections) = mpsc::channel(HANDOVER_QUEUE_LENGTH);
    let thread = ServingThread::start(services.clone(), connections, stop_thread)?;
    let here = Box::pin(local_connections(transport::tcp_incoming(listener), handed_over));
    let serving = transport::serve_tcp(services, STREAMS_PER_CONNECTION, here, stop, DRAIN_TIMEOUT);
    tokio::try_join!(serving.map(Ok), thread.ended())?;
    Ok(())
}

/// Yields incoming connections while this thread has a free slot, and sends the others to `handed_over`. Ends when that
/// channel closes.
fn local_connections(
    incoming: TcpIncoming,
    handed_over: mpsc::Sender<std::net::TcpStream>,
) -> impl Stream<Item = io::Result<SlotSocket>> {
    let slots = Arc::new(Semaphore::new(RAFT_THREAD_CONNECTIONS));
    stream::unfold((incoming, handed_over), move |(mut incoming, handed_over)| {
        let slots = Arc::clone(&slots);
        async move {
            let kept = next_local_connection(&mut incoming, &handed_over, &slots).await?;
            Some((kept, (incoming, handed_over)))
        }
    })
}

async fn next_local_connection(
    incoming: &mut TcpIncoming,
    handed_over: &mpsc::Sender<std::net::TcpStream>,
    slots: &Arc<Semaphore>,
) -> Option<io::Result<SlotSocket>> {
    loop {
        let accepted = match (incoming.next().await?, Arc::clone(slots).try_acquire_owned()) {
            (Ok(socket), Ok(slot)) => return Some(Ok(SlotSocket::new(socket, slot))),
            (accepted, _) => accepted.and_then(TcpStream::into_std),
        };
        match accepted {
            Ok(socket) => handed_over.send(socket).await.ok()?,
            Err(error) => return Some(Err(error)),
        }
    }
}

#[cfg(test)]
mod tests;
