//! In-memory connections. Unlike sockets, they let a paused clock advance only when no task has work, so a busy machine
//! cannot make a request time out.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use cairn_proto::transport::{ByteStream, Connector, Dialling, Services, lazy_channel, serve};
use futures_util::{Stream, stream};
use parking_lot::Mutex;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::{Channel, Endpoint};

/// Maximum number of concurrent streams per connection.
const STREAMS: u32 = 1024;
/// Number of bytes that a connection buffers in each direction.
const BUFFER_BYTES: usize = 256 << 10;

/// The listeners of all tests in this process, by address.
static LISTENERS: Mutex<BTreeMap<String, UnboundedSender<DuplexStream>>> = Mutex::new(BTreeMap::new());

/// Returns a new address and its incoming connections. Once they are dropped, the address refuses connections.
pub(crate) fn listen() -> (String, impl Stream<Item = io::Result<DuplexStream>>) {
    let (sender, mut receiver) = unbounded_channel();
    let mut listeners = LISTENERS.lock();
    let address = format!("127.0.0.1:{}", listeners.len() + 1);
    listeners.insert(address.clone(), sender);
    (address, stream::poll_fn(move |context| receiver.poll_recv(context).map(|stream| stream.map(Ok))))
}

/// Serves the `incoming` connections until the result is dropped.
pub(super) fn spawn_server(
    services: Services,
    incoming: impl Stream<Item = io::Result<impl ByteStream + 'static>> + Send + 'static,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(serve(services, STREAMS, incoming, CancellationToken::new(), Duration::ZERO)))
}

/// Connects to the addresses that [`listen`] has returned.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pipes;

impl Connector for Pipes {
    fn connect(&self, endpoint: &Endpoint) -> Channel {
        lazy_channel(*self, endpoint)
    }

    fn dial(&self, address: &str) -> Dialling {
        let (here, there) = duplex(BUFFER_BYTES);
        let accepted = LISTENERS.lock().get(address).and_then(|listener| listener.send(there).ok());
        let stream = accepted.map(|()| Box::new(here) as Box<dyn ByteStream>);
        Box::pin(std::future::ready(stream.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())))
    }
}
