//! The gRPC transport over HTTP/2: clients, servers, connection settings and failure detection.

mod caller;
mod calls;
mod connector;
mod dialler;
mod direct_channel;
mod endpoint;
mod held_address;
mod measured_method;
mod messages;
mod sending;
mod served_connection;
mod server;
mod services;
pub(crate) mod serving;
mod silence;
pub(crate) mod tcp;
mod traffic;
mod vigil;

use std::time::Duration;

pub use calls::{Calls, Method, Route};
pub use connector::{ByteStream, Connector, Dialling, TcpConnector};
pub use dialler::connect_by;
pub use direct_channel::{DirectChannel, ReceivedBody};
pub use endpoint::{InvalidAddress, Liveness, channel, endpoint};
pub use held_address::HeldAddress;
pub(crate) use measured_method::MeasuredMethod;
#[cfg(any(test, fuzzing))]
pub use messages::fuzzing::fuzz_stream_framing;
pub(crate) use messages::wire_message;
pub use messages::{AnyMessage, MessageStream, WireMessage, buffer_settings};
pub use served_connection::serve_connection;
pub use server::{serve, serve_all, serve_tcp, tcp_incoming};
pub use services::Services;
pub use traffic::stalled;
pub use vigil::{Gone, Vigil};

/// How long a connection attempt runs alone before an alternative is tried beside it: the cost of a dead host.
const CONNECT_STAGGER: Duration = Duration::from_millis(500);
/// HTTP/2 flow control window of one stream.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
/// HTTP/2 flow control window of one connection.
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// Maximum HTTP/2 frame size, large enough for a whole cell or batch. The default of 16 KiB costs a third of the
/// throughput.
const FRAME_BYTES: u32 = 1 << 20;
/// Short messages that are ready together are batched into one write, up to this size.
const SENT_TOGETHER_BYTES: usize = 32 << 10;
/// Number of reset streams that a connection remembers in order to ignore their late frames. Otherwise `h2` treats
/// those frames as an attack and closes the connection.
const GIVEN_UP_STREAMS: usize = 1024;
/// How long a reset stream is remembered. The peer stops sending as soon as it receives the reset.
const GIVEN_UP_TIME: Duration = Duration::from_secs(5);
