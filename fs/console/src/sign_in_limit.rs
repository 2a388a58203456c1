//! Limits the failed sign-ins of each address.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use tokio::time::Instant;

/// The time after which all counts start again.
pub(crate) const WINDOW: Duration = Duration::from_mins(1);
/// Maximum number of failures in a window for one name from one address. Users behind a proxy share its address, so one
/// of them must not lock out the others.
const ID_FAILURES_LIMIT: u32 = 10;
/// Maximum number of failures in a window for all ids from one address.
const ADDRESS_FAILURES_LIMIT: u32 = 100;
/// Maximum number of addresses with counts of their own. Further ones share one.
const ADDRESSES_LIMIT: usize = 1000;

/// The failures of one address, by the hash of the id. A mistyped id may be a secret, and may be long.
type Failures = HashMap<u64, u32>;

#[derive(Debug, Default)]
pub(crate) struct SignInLimit {
    started: Option<Instant>,
    addresses: HashMap<Option<IpAddr>, Failures>,
}

impl SignInLimit {
    /// Counts an attempt as a failure before its check, so that concurrent attempts cannot pass the limit. Returns
    /// false if the limit is reached.
    pub(crate) fn admit(&mut self, address: IpAddr, id: &str, now: Instant) -> bool {
        if self.started.is_none_or(|started| now >= started + WINDOW) {
            *self = Self { started: Some(now), ..Self::default() };
        }
        let (id, source) = (self.addresses.hasher().hash_one(id), self.source(address));
        let failures = self.addresses.entry(source).or_default();
        let is_admitted = failures.values().sum::<u32>() < ADDRESS_FAILURES_LIMIT
            && failures.get(&id).is_none_or(|count| *count < ID_FAILURES_LIMIT);
        if is_admitted {
            *failures.entry(id).or_default() += 1;
        }
        is_admitted
    }

    /// Takes back the count of an admitted attempt that was no wrong guess.
    pub(crate) fn refund(&mut self, address: IpAddr, id: &str) {
        let (id, source) = (self.addresses.hasher().hash_one(id), self.source(address));
        if let Some(failures) = self.addresses.get_mut(&source) {
            failures.entry(id).and_modify(|count| *count -= 1);
            failures.retain(|_, count| *count > 0);
        }
    }

    fn source(&self, address: IpAddr) -> Option<IpAddr> {
        let network = match address.to_canonical() {
            // One host can use a whole /64.
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address @ IpAddr::V4(_) => address,
        };
        (self.addresses.len() < ADDRESSES_LIMIT || self.addresses.contains_key(&Some(network))).then_some(network)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::{ADDRESSES_LIMIT, Instant, SignInLimit, WINDOW};

    fn host(number: u32) -> IpAddr {
        Ipv4Addr::from_bits(number).into()
    }

    #[test]
    fn failures_block_their_id_and_then_their_address_for_one_window() {
        let (mut limit, now) = (SignInLimit::default(), Instant::now());
        for _ in 0..200 {
            assert!(limit.admit(host(1), "right", now));
            limit.refund(host(1), "right");
        }
        assert_eq!((0..20).filter(|_| limit.admit(host(1), "a", now)).count(), 10);
        assert_eq!((0..200).filter(|id| limit.admit(host(1), &id.to_string(), now)).count(), 90);
        assert!(limit.admit(host(2), "a", now) && limit.admit(host(1), "a", now + WINDOW));
    }

    #[test]
    fn many_addresses_use_bounded_memory() {
        let (mut limit, now) = (SignInLimit::default(), Instant::now());
        assert_eq!((0..5000).filter(|number| limit.admit(host(*number), "a", now)).count(), ADDRESSES_LIMIT + 10);
        assert_eq!(limit.addresses.len(), ADDRESSES_LIMIT + 1);
    }
}
