//! Reports the hosts that cannot be members of this cluster, or cannot find its masters.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_master::plan::host_in;
use cairn_proto::wire::{GetStatusResponse, MasterState, NodeState};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::greeting::{self, Greeting};
use crate::host_list::HostList;
use crate::label::HostRecord;
use crate::membership::Views;
use crate::state::ServerState;

/// Interval at which a host is queried until it proves to be a member, and while one of its daemons is down.
const QUERY_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps the faults of the other hosts current. Never returns.
pub(crate) async fn run(state: &ServerState, views: &Views) {
    // Whether each host has proved to be a member.
    let mut others: BTreeMap<String, bool> = BTreeMap::new();
    loop {
        sleep(QUERY_INTERVAL).await;
        let hosts = state.host.hosts();
        for (departed, _) in others.extract_if(.., |name, _| !hosts.all().contains(name)) {
            state.faults.of(departed).clear();
        }
        for name in hosts.all().iter().filter(|name| **name != state.host.name) {
            others.entry(name.clone()).or_default();
        }
        join_all(others.iter_mut().map(|(name, is_member)| check(state, views, name, is_member))).await;
    }
}

/// Updates the fault of the host `name`.
async fn check(state: &ServerState, views: &Views, name: &str, is_member: &mut bool) {
    let troubled = views.borrow().clone().filter(|view| has_unreachable_daemon(name, &view.status));
    if *is_member && troubled.is_none() {
        return;
    }
    let peer = greeting::fetch_listed(&state.host, name).await.ok();
    let record = state.record.borrow().clone();
    let peer = peer.filter(|peer| peer.cluster.is_some() && record.cluster.is_some());
    let cause = peer
        .as_ref()
        .and_then(|peer| refusal(name, peer, &record).or_else(|| outdated_list(name, &peer.hosts, &troubled?.status)));
    *is_member = peer.is_some() && cause.is_none();
    match cause {
        Some(cause) => state.faults.of(name).set(cause),
        None => state.faults.of(name).clear(),
    }
}

fn has_unreachable_daemon(host: &str, status: &GetStatusResponse) -> bool {
    let masters = status.masters.iter().filter(|it| it.state() == MasterState::Unreachable).map(|it| &it.address);
    let nodes = status.nodes.iter().filter(|it| it.state() == NodeState::Dead).map(|it| &it.address);
    masters.chain(nodes).any(|address| host_in(address) == host)
}

/// Returns a cause if the list `hosts` of the host `name` has no running master. That host cannot report this itself.
fn outdated_list(name: &str, hosts: &HostList, status: &GetStatusResponse) -> Option<String> {
    let mut running = status.masters.iter().filter(|master| master.state() == MasterState::Active);
    let finds_master = running.any(|master| hosts.all().iter().any(|host| host == host_in(&master.address)));
    (!finds_master).then(|| {
        format!("host {name} has an outdated --hosts, which lists no running master; restart it with the current list")
    })
}

/// A greeting is not authenticated, so the cause quotes nothing from it.
fn refusal(name: &str, peer: &Greeting, own: &HostRecord) -> Option<String> {
    if peer.cluster != own.cluster {
        Some(format!("host {name} belongs to another cluster; remove it from --hosts, or erase its disks"))
    } else if peer.is_from(own) && peer.host != own.name {
        Some(format!("host {name} runs with a copy of the disks of host {}; stop the copy and erase it", own.name))
    } else {
        None
    }
}

#[test]
fn hosts_of_other_clusters_and_copies_are_refused() {
    let own = "version = 1\nid = 'a'\nname = 'a'\nhosts = 'a,b'\nbase_port = 1\nnode_prefix = ''\ncluster = 'x'\n\
               last_number = 0\ndisks = []";
    let own: HostRecord = toml::from_str(own).unwrap();
    let copy = Greeting { host: "b".to_owned(), ..Greeting::new(&own, None, 0) };
    let member = Greeting { id: "b".to_owned(), ..copy.clone() };
    let foreign = Greeting { cluster: Some("y".to_owned()), ..member.clone() };
    assert_eq!(refusal("b", &member, &own), None);
    assert!(refusal("b", &copy, &own).unwrap().contains("a copy"));
    assert!(refusal("b", &foreign, &own).unwrap().contains("another cluster"));
}
