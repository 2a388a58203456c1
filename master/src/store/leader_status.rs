use tokio::time::Instant;

/// The lease epoch, incremented at each acquisition of the lease. An epoch that has ended is never served again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

impl std::fmt::Display for Epoch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// Whether this master is the elected master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaderStatus {
    /// This master holds the lease, has applied all earlier commands, and may serve until `serve_until`.
    Elected {
        /// The lease epoch, to be passed with every commit.
        epoch: Epoch,
        /// Expiry of the lease on the local clock. Each extension advances it.
        serve_until: Instant,
    },
    /// This master does not hold the lease.
    Following {
        /// Address of the lease holder, if known.
        elected: Option<String>,
    },
}

impl LeaderStatus {
    /// Returns the epoch if this master is elected and its lease is still valid at `now`.
    pub fn epoch_at(&self, now: Instant) -> Option<Epoch> {
        match self {
            Self::Elected { epoch, serve_until } if now < *serve_until => Some(*epoch),
            Self::Elected { .. } | Self::Following { .. } => None,
        }
    }
}
