//! Health checks of the network links between hosts.

use std::collections::BTreeMap;

use cairn_proto::transport::SUPPORTED_ROUND_TRIP;
use cairn_proto::wire::{GetStatusResponse, LinkFault};
use cairn_report::escape;

use super::checks::problem_with_names;
use super::problem::{Problem, ProblemKind};

/// Maximum number of ports that a message lists for one pair of hosts.
const MAX_LISTED_PORTS: usize = 8;

pub(super) fn problems(status: &GetStatusResponse) -> Vec<Problem> {
    let (mut down, mut slow) = (BTreeMap::<_, (Vec<&str>, &str)>::new(), Vec::new());
    for LinkFault { host, target, result } in status.evidence.iter().flat_map(|evidence| &evidence.link_faults) {
        let Some(result) = result else { continue };
        let (other, port) = target.rsplit_once(':').unwrap_or((target, ""));
        if result.error.is_empty() {
            slow.push(escape(&format!("{host} to {other} ({} ms)", result.round_trip_ms), &[]).into_owned());
        } else {
            down.entry((host, other)).or_insert((Vec::new(), &result.error)).0.push(port);
        }
    }
    let describe = |((host, other), (ports, error)): ((&String, &str), (Vec<&str>, &str))| {
        let more = if ports.len() > MAX_LISTED_PORTS { " and more" } else { "" };
        let ports = ports[..ports.len().min(MAX_LISTED_PORTS)].join(" ");
        escape(&format!("{host} to {other} (port {ports}{more}: {error})"), &[]).into_owned()
    };
    let down: Vec<String> = down.into_iter().map(describe).collect();
    let down = problem_with_names(
        ProblemKind::LinksDown,
        down.iter().map(String::as_str),
        "hosts that cannot connect to each other",
        "elections, rebuilds and the clients on these hosts may fail, so do not stop a host; open these ports in the \
         firewalls, and check the routes and the name resolution",
    );
    let advice = format!(
        "masters support a round trip of {} ms, so do not stop a host; repair or relieve the link, or replace the \
         distant host with a nearer one",
        SUPPORTED_ROUND_TRIP.as_millis()
    );
    let subject = "masters that are too far apart";
    let slow = problem_with_names(ProblemKind::LinksSlow, slow.iter().map(String::as_str), subject, &advice);
    down.into_iter().chain(slow).collect()
}
