//! The gRPC transport over HTTP/2: clients, servers, connection settings and failure detection.

mod accept_retry;
mod background_window;
mod body_sender;
mod connection_driver;
mod cork;
mod direct_channel;
pub(crate) mod dispatch;
mod endpoint;
mod failure_detector;
mod keepalive;
mod link_prober;
mod listen_advice;
mod local_admission;
mod master_ring;
mod messages;
mod method_metrics;
mod reserved_address;
mod round_trip;
mod rpc_client;
mod seen_state;
mod server;
mod server_connection;
mod services;
mod traffic;
mod user_agent;

use std::time::Duration;

#[doc(hidden)]
pub use accept_retry::{AcceptRetry, WarningLimit};
#[doc(hidden)]
pub use background_window::BackgroundWindow;
pub use direct_channel::{DirectChannel, ReceivedBody};
pub use endpoint::{InvalidAddress, Liveness, channel, endpoint};
pub use failure_detector::{FailureDetector, PeerFailure};
#[doc(hidden)]
pub use link_prober::LinkProber;
#[doc(hidden)]
pub use listen_advice::listen_advice;
#[doc(hidden)]
pub use local_admission::LocalAdmission;
#[doc(hidden)]
pub use master_ring::MasterRing;
#[doc(hidden)]
pub use messages::Pieces;
#[cfg(any(test, fuzzing))]
pub use messages::fuzzing::fuzz_stream_framing;
pub(crate) use messages::wire_message;
pub use messages::{AnyMessage, MessageStream, WireMessage, buffer_settings};
pub(crate) use method_metrics::MethodMetrics;
pub use reserved_address::ReservedAddress;
#[doc(hidden)]
pub use round_trip::{CALL_TIMEOUT, RESPONSE_TIMEOUT, RecentDelay, SUPPORTED_ROUND_TRIP, round_trips};
pub use rpc_client::{Method, Route, RpcClient};
#[doc(hidden)]
pub use seen_state::{SeenState, StateCheck};
pub use server::{serve, serve_all, serve_tcp, tcp_incoming};
pub use server_connection::serve_connection;
pub use services::Services;
pub use traffic::stalled;
pub use user_agent::responder_version;

pub use crate::dial::{ByteStream, Connector, Dialling, TcpConnector, lazy_channel};
#[doc(hidden)]
pub use crate::dial::{LinkMeter, LinkUsage};

/// HTTP/2 flow control window of one stream.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
/// HTTP/2 flow control window of one connection.
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// Maximum HTTP/2 frame size, large enough for a whole cell or batch. The default of 16 KiB costs a third of the
/// throughput.
const FRAME_BYTES: u32 = 1 << 20;
/// Short messages that are ready together are batched into one write, up to this size.
const BATCH_BYTES: usize = 32 << 10;
/// Number of reset streams that a connection remembers in order to ignore their late frames. Otherwise `h2` treats
/// those frames as an attack and closes the connection.
const MAX_RESET_STREAMS: usize = 1024;
/// Time for which a reset stream is remembered. The peer stops sending as soon as it receives the reset.
const RESET_STREAM_DURATION: Duration = Duration::from_secs(5);
