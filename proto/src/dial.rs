//! Outgoing connections: the [`Connector`] abstraction and its TCP implementation. `security` adds TLS on top, and
//! `transport` runs gRPC over the result and re-exports the public items.

mod connector;
mod lazy_channel;
mod tcp;
mod tcp_connector;

pub use connector::{ByteStream, Connector, Dialling};
pub use lazy_channel::lazy_channel;
pub(crate) use tcp::{CONNECT_STAGGER, limit_unsent_bytes, with_step_timeout};
pub use tcp_connector::TcpConnector;
