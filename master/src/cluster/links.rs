//! The state of the network links between hosts. Heartbeats test only the links of the elected master.
//!
//! One daemon of each host probes the daemons of the other hosts. This module decides which probes are due, and what
//! their results mean. It sends no request.

mod roster;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::transport::{LinkProber, RESPONSE_TIMEOUT};
use cairn_proto::wire::{Evidence, Fact, LinkFault, LinkResult, UnknownFact};
use tokio::time::Instant;

pub(crate) use roster::{Daemon, Roster};

/// Interval between the probes of a host whose links work.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// The same for a host with a fault, so that the status soon shows its end.
const FAULT_INTERVAL: Duration = Duration::from_secs(5);
/// The same while a fault is unconfirmed, or a caller needs a current result.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a link must fail to count as faulty. Heartbeats reveal a crashed target sooner.
const CONFIRM_AFTER: Duration = Duration::from_secs(3);
/// Number of round trips that a probe takes, with its request.
const PROBE_ROUND_TRIPS: u32 = 8;
/// Age at which a result counts as unknown.
const MAX_AGE: Duration = Duration::from_mins(1);
/// Number of daemons that a probe covers in turn, besides the masters and the faulty links.
const TARGETS_PER_PROBE: usize = 32;
/// Maximum number of faults in the status.
const MAX_LISTED_FAULTS: usize = 256;

/// Returns whether the link is too slow to connect two masters.
pub(crate) fn is_slow(result: &LinkResult) -> bool {
    Duration::from_millis(result.round_trip_ms) > RESPONSE_TIMEOUT
}

/// A probe that is due.
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) source: Daemon,
    pub(crate) targets: Vec<Daemon>,
    generation: u64,
    started: Instant,
}

#[derive(Debug)]
struct Fault {
    result: LinkResult,
    since: Instant,
    is_confirmed: bool,
}

#[derive(Debug)]
struct LastProbe {
    generation: u64,
    started: Instant,
    ended: Instant,
    has_response: bool,
    /// The longest round trip among the results.
    round_trip: Duration,
}

#[derive(Debug, Default)]
struct HostLinks {
    is_probing: bool,
    /// The position in the roster at which the next probe continues.
    position: usize,
    last: Option<LastProbe>,
    faults: BTreeMap<Daemon, Fault>,
}

/// The results of one election's probes.
#[derive(Debug, Default)]
pub(crate) struct LinkTable {
    roster: Roster,
    /// Incremented when a daemon appears, which earlier probes have not covered.
    generation: u64,
    /// The latest time at which a caller needed current results.
    wanted_at: Option<Instant>,
    hosts: BTreeMap<String, HostLinks>,
}

impl LinkTable {
    /// Sets the daemons that respond to the elected master, and forgets the links of all others.
    pub(crate) fn set_roster(&mut self, roster: Roster) {
        if roster == self.roster {
            return;
        }
        self.generation += u64::from(!roster.is_subset(&self.roster));
        let mut former = std::mem::take(&mut self.hosts);
        for (position, source) in roster.sources().enumerate() {
            // Different positions spread the probes of a large cluster over all targets.
            let mut links = former.remove(&source.host).unwrap_or(HostLinks { position, ..HostLinks::default() });
            links.faults.retain(|target, _| roster.contains(target));
            self.hosts.insert(source.host.clone(), links);
        }
        self.roster = roster;
    }

    /// Makes a probe due for each host that has not just finished one.
    pub(crate) fn request_current(&mut self, now: Instant) {
        self.wanted_at = Some(now);
    }

    /// Returns the probes that are due, each of which needs [`Self::record`], and the time until the next one.
    pub(crate) fn start_due(&mut self, now: Instant) -> (Vec<Probe>, Duration) {
        let (mut probes, mut pause) = (Vec::new(), PROBE_INTERVAL);
        for source in self.roster.sources() {
            let Some(links) = self.hosts.get_mut(&source.host).filter(|links| !links.is_probing) else { continue };
            let wait = links.time_until_due(self.generation, self.wanted_at, now);
            if wait.is_zero() {
                links.is_probing = true;
                let targets = links.next_targets(source, &self.roster);
                probes.push(Probe { source: source.clone(), targets, generation: self.generation, started: now });
            } else {
                pause = pause.min(wait);
            }
        }
        (probes, pause)
    }

    /// Records the end of `probe`, with one result for each target if its source has responded. Returns true if the
    /// host's next probe is due before the usual interval.
    pub(crate) fn record(&mut self, probe: Probe, results: Option<Vec<LinkResult>>, now: Instant) -> bool {
        let Probe { source, targets, generation, started } = probe;
        let Some(links) = self.hosts.get_mut(&source.host) else { return false };
        let has_response = results.is_some();
        links.is_probing = false;
        let longest_ms = results.iter().flatten().map(|result| result.round_trip_ms).max().unwrap_or(0);
        let round_trip = Duration::from_millis(longest_ms).min(RESPONSE_TIMEOUT);
        links.last = Some(LastProbe { generation, started, ended: now, has_response, round_trip });
        let mut former = std::mem::take(&mut links.faults);
        if let Some(results) = results {
            for (target, result) in targets.into_iter().zip(results) {
                let is_faulty = !result.error.is_empty() || (is_slow(&result) && source.is_master && target.is_master);
                if is_faulty && self.roster.contains(&target) {
                    let since = former.remove(&target).map_or(now, |fault| fault.since);
                    links.faults.insert(target, Fault { result, since, is_confirmed: now - since >= CONFIRM_AFTER });
                }
            }
        }
        !has_response || !links.faults.is_empty() || generation != self.generation
    }

    /// Returns true if [`Self::request_current`] at `wanted_at` still lacks a result that is worth waiting for.
    pub(crate) fn awaits_results(&self, wanted_at: Instant) -> bool {
        self.hosts.values().any(|links| links.is_awaited(wanted_at))
    }

    /// Returns each host with the address of a node that it is confirmed not to reach.
    pub(crate) fn cut_links(&self) -> impl Iterator<Item = (String, String)> {
        self.hosts.iter().flat_map(|(host, links)| {
            let cut = links.faults.iter().filter(|(target, fault)| fault.is_confirmed && !target.is_master);
            cut.map(|(target, _)| (host.clone(), target.address.clone()))
        })
    }

    /// Returns the faulty and the unknown links. With `wanted_at`, a result that is still awaited is unknown.
    pub(crate) fn evidence(&self, wanted_at: Option<Instant>, now: Instant) -> Evidence {
        let mut evidence = Evidence::default();
        for (host, links) in &self.hosts {
            let confirmed = links.faults.iter().filter(|(_, fault)| fault.is_confirmed);
            evidence.link_faults.extend(confirmed.map(|(target, fault)| LinkFault {
                host: host.clone(),
                target: target.address.clone(),
                result: Some(fault.result.clone()),
            }));
            let is_valid = |last: &&LastProbe| {
                last.has_response && last.generation == self.generation && now - last.ended < MAX_AGE
            };
            let last = links.last.as_ref().filter(is_valid);
            if last.is_none()
                || links.has_unconfirmed_fault()
                || wanted_at.is_some_and(|wanted_at| links.is_awaited(wanted_at))
            {
                evidence.unknown.push(UnknownFact { fact: Fact::Links.into(), of: host.clone() });
            }
        }
        evidence.link_faults.truncate(MAX_LISTED_FAULTS);
        evidence
    }
}

impl HostLinks {
    fn has_unconfirmed_fault(&self) -> bool {
        self.faults.values().any(|fault| !fault.is_confirmed)
    }

    fn is_awaited(&self, wanted_at: Instant) -> bool {
        self.last.as_ref().is_none_or(|last| {
            // The last result of a host with a fault already fails the caller.
            let is_good = last.has_response && self.faults.is_empty();
            // On a slow link, no new probe ends within the time that a caller waits.
            is_good && last.ended + MIN_INTERVAL + PROBE_ROUND_TRIPS * last.round_trip < wanted_at
        })
    }

    fn time_until_due(&self, generation: u64, wanted_at: Option<Instant>, now: Instant) -> Duration {
        let Some(last) = self.last.as_ref().filter(|last| last.generation == generation) else { return Duration::ZERO };
        let is_wanted = wanted_at.is_some_and(|wanted_at| last.ended + MIN_INTERVAL < wanted_at);
        let due = if is_wanted || !last.has_response || self.has_unconfirmed_fault() {
            last.ended + MIN_INTERVAL
        } else if self.faults.is_empty() {
            // Counting from the start keeps the hosts in step, so the elected master wakes once for all.
            last.started + PROBE_INTERVAL
        } else {
            last.ended + FAULT_INTERVAL
        };
        due.saturating_duration_since(now)
    }

    /// Returns the other masters if `source` is one, the faulty links, and the next daemons in turn.
    fn next_targets(&mut self, source: &Daemon, roster: &Roster) -> Vec<Daemon> {
        let is_remote = |daemon: &&Daemon| daemon.host != source.host;
        let masters = roster.masters().filter(|_| source.is_master).filter(is_remote);
        let in_turn = roster.starting_at(self.position).filter(is_remote).take(TARGETS_PER_PROBE);
        let mut targets: Vec<Daemon> = Vec::new();
        for target in masters.chain(self.faults.keys()).chain(in_turn) {
            if targets.len() < LinkProber::MAX_TARGETS && !targets.contains(target) {
                targets.push(target.clone());
            }
        }
        self.position = self.position.wrapping_add(TARGETS_PER_PROBE);
        targets
    }
}
