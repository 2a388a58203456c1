use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

/// The delay and loss rates of links that are not cut.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct FaultRates {
    /// The maximum delay of a request. Delays are uniformly distributed.
    pub delay: Duration,
    /// The fraction of requests that are lost before they are executed.
    pub request_loss: f64,
    /// The fraction of responses that are lost after the request was executed.
    pub response_loss: f64,
    /// The maximum time until a caller notices that a peer is unreachable.
    pub unreachable: Duration,
}

impl FaultRates {
    /// A network without loss or delay.
    pub const RELIABLE: Self =
        Self { delay: Duration::ZERO, request_loss: 0.0, response_loss: 0.0, unreachable: Duration::from_millis(99) };
    /// A network that delays requests by up to 26 ms and loses 10 % of requests and 10 % of responses. Of 100 requests,
    /// 81 succeed and 9 are executed but appear to fail.
    pub const UNRELIABLE: Self =
        Self { delay: Duration::from_millis(26), request_loss: 0.1, response_loss: 0.1, ..Self::RELIABLE };
    /// A network that delays requests by up to 3 s, which is more than a cluster supports.
    pub const SLOW: Self = Self { delay: Duration::from_secs(3), ..Self::RELIABLE };

    pub(super) fn delay(&self, random: &mut StdRng) -> Duration {
        random_duration(self.delay, random)
    }

    pub(super) fn unreachable(&self, random: &mut StdRng) -> Duration {
        random_duration(self.unreachable, random)
    }

    pub(super) fn loses_request(&self, random: &mut StdRng) -> bool {
        random.random_bool(self.request_loss)
    }

    pub(super) fn loses_response(&self, random: &mut StdRng) -> bool {
        random.random_bool(self.response_loss)
    }
}

fn random_duration(longest: Duration, random: &mut StdRng) -> Duration {
    random.random_range(Duration::ZERO..=longest)
}
