//! Decides whether this host may recover the masters.

use cairn_master::store::Survivor;
use cairn_proto::ids::MasterId;
use cairn_proto::wire::Introduction;

use crate::failure::ServerFailure;
use crate::generation::generation_of;

/// Fails if this host's intact masters and those `running` elsewhere can elect a leader. Unless the operator
/// `names_backup`, also fails if another host has the only or the later surviving master.
pub(super) fn check(local: &[&Survivor], running: &[Introduction], names_backup: bool) -> Result<(), ServerFailure> {
    let remote = running.iter().filter_map(|master| MasterId::from_wire(&master.disk).ok());
    let present: Vec<MasterId> = local.iter().map(|master| master.disk).chain(remote).collect();
    // A recovery can be repeated, also from another backup, until its result is accepted.
    let is_provisional = |master: &Survivor| master.is_older && (names_backup || master.peers().is_empty());
    if local.iter().any(|master| master.is_quorum(&present) && !is_provisional(master)) {
        return Err(ServerFailure::Daemon(
            "the masters have a quorum with those of this host, so they need no recovery; start this host's server"
                .to_owned(),
        ));
    }
    let generation = local.iter().map(|master| generation_of(master.id)).max();
    match running.iter().find(|master| Some(generation_of(master.master)) > generation) {
        Some(Introduction { name, address, .. }) if !names_backup => Err(ServerFailure::Daemon(format!(
            "master {name} has survived at {address}, and may have newer metadata than this host; run this command there"
        ))),
        _ => Ok(()),
    }
}

#[test]
fn master_on_another_host_takes_precedence_over_automatic_backups() {
    let running = [Introduction { master: 2, ..Introduction::default() }];
    assert!(check(&[], &running, false).unwrap_err().to_string().contains("run this command there"));
    assert_eq!([check(&[], &running, true), check(&[], &[], false)], [Ok(()), Ok(())]);
}
