//! The advice for masters that have, or may have, newer metadata than the elected master.

use std::collections::BTreeSet;

use cairn_proto::wire::{GetStatusResponse, NewerMaster};
use cairn_report::escape;

/// Names the newer masters, and the steps that keep or give up their changes. Returns `None` if there are none.
pub fn newer_masters_text(status: &GetStatusResponse) -> Option<String> {
    let masters = &status.newer_masters;
    let first = masters.first()?;
    let names = |responds: bool| {
        let named = masters.iter().filter(|master| master.responds == responds);
        named.map(|master| format!("{} at {}", master.name, master.address)).collect::<Vec<_>>().join(", ")
    };
    let (running, silent) = (names(true), names(false));
    let mut sentences = Vec::new();
    if !silent.is_empty() {
        sentences.push(format!(
            "masters that do not respond, and may have the latest metadata: {silent}; start them, and run cairn status \
             again"
        ));
    }
    if first.responds {
        sentences
            .push(format!("masters with newer metadata than the elected master: {running}; {}", steps(status, first)));
    }
    let options: Vec<String> = masters.iter().map(|master| format!("--discard-master {}", master.name)).collect();
    let text = format!(
        "{}. Only to give up their changes permanently, run cairn orphans adopt --all, then cairn orphans delete \
         --yes {}",
        sentences.join("; "),
        options.join(" ")
    );
    Some(escape(&text, &[]).into_owned())
}

/// Returns the steps that replace the elected master's group by `newer`.
fn steps(status: &GetStatusResponse, newer: &NewerMaster) -> String {
    let members = status.masters.iter().map(|master| &master.address);
    let addresses = members.chain(status.newer_masters.iter().map(|master| &master.address));
    let hosts = addresses.map(|address| host_in(address)).collect::<BTreeSet<_>>();
    let hosts = hosts.into_iter().collect::<Vec<_>>().join(" and ");
    format!(
        "to continue with it: on {hosts}, run systemctl stop cairn-server; on {}, run cairn server recover --yes; on \
         {hosts}, run systemctl start cairn-server; once all nodes are active, run cairn orphans adopt --all, then \
         cairn orphans delete --yes (separate daemons: stop all masters, and use cairn master recover on {})",
        host_in(&newer.address),
        newer.name
    )
}

pub(crate) fn host_in(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}
