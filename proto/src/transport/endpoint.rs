use std::time::Duration;

use tonic::transport::{Channel, Endpoint};

use super::{CONNECTION_WINDOW_BYTES, Connector, FRAME_BYTES, STREAM_WINDOW_BYTES, round_trips};

/// Overall connect timeout for any connector. Name resolution, TCP and TLS have their own, shorter timeouts.
pub(super) const CONNECT_DEADLINE: Duration = Duration::from_secs(30);

/// HTTP/2 keepalive settings, which detect a dead peer whose connection stays open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Liveness {
    interval: Duration,
    deadline: Duration,
}

impl Liveness {
    /// Settings for clients and nodes, whose requests have their own deadlines or a [`super::FailureDetector`].
    pub const STANDARD: Self = Self { interval: Duration::from_secs(10), deadline: Duration::from_secs(5) };
    /// Settings for busy connections that a [`super::FailureDetector`] monitors. The timeout is the fallback if the
    /// detector has no other peers to compare with.
    pub const MONITORED: Self = Self { interval: Duration::from_secs(10), deadline: Duration::from_secs(20) };
    /// Settings for a node's client connections. A paused mount cannot resend the cells of a large stream, so its
    /// connection must last as long as the default timeout of open files.
    pub const NODE_CLIENTS: Self = Self { interval: Duration::from_secs(10), deadline: Duration::from_mins(10) };
    /// Settings for connections between masters. A connection that a firewall dropped must fail within a few elections.
    pub const MASTERS: Self = Self { interval: Duration::from_secs(2), deadline: round_trips(3) };
    /// Settings for log entries and snapshots. A ping queues behind them, so the sender must detect a stall itself.
    #[doc(hidden)]
    pub const TRANSFERS: Self = Self { interval: Duration::from_secs(10), deadline: Duration::from_mins(2) };

    /// Returns the interval between pings on an idle connection.
    pub fn interval(self) -> Duration {
        self.interval
    }

    /// Returns the timeout of a ping.
    pub fn deadline(self) -> Duration {
        self.deadline
    }
}

/// Error returned for an address that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("{address:?} is not a valid address: {source}")]
pub struct InvalidAddress {
    address: String,
    source: tonic::transport::Error,
}

impl InvalidAddress {
    /// Returns the address that failed to parse.
    pub fn address(&self) -> &str {
        &self.address
    }
}

/// Returns a channel to `address` (`host:port`) that connects on the first request and reconnects after a failure.
pub fn channel(connector: &dyn Connector, address: &str, liveness: Liveness) -> Result<Channel, InvalidAddress> {
    endpoint(address, liveness).map(|endpoint| connector.connect(&endpoint))
}

/// Returns a tonic endpoint for `address` with Cairn's connection settings.
pub fn endpoint(address: &str, liveness: Liveness) -> Result<Endpoint, InvalidAddress> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|source| InvalidAddress { address: address.to_owned(), source })?;
    Ok(endpoint
        .connect_timeout(CONNECT_DEADLINE)
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .http2_keep_alive_interval(liveness.interval)
        .keep_alive_timeout(liveness.deadline)
        .keep_alive_while_idle(true))
}

#[cfg(test)]
mod tests {
    use super::{Liveness, endpoint};

    #[test]
    fn endpoint_rejects_invalid_address() {
        endpoint("127.0.0.1:7400", Liveness::STANDARD).unwrap();
        let error = endpoint("no address", Liveness::STANDARD).unwrap_err();
        assert!(error.to_string().starts_with("\"no address\" is not a valid address: "), "{error}");
    }
}
