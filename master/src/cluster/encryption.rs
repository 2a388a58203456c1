//! The setting `encryption`, compared with the daemons' reports.

use cairn_proto::Refusal;
use cairn_proto::wire::Encryption;

use crate::cluster::context::Context;
use crate::state::State;
use crate::state::failure::Failure;

/// Maximum number of daemons that a refusal names.
const MAX_NAMED_DAEMONS: usize = 8;

/// Fails unless every master and every registered node has reported that all its disks are encrypted.
pub(crate) fn check_all_encrypted(context: &Context) -> Result<(), Refusal> {
    let masters = context.ledger.member_encryption().into_iter().map(|(name, found)| (format!("master {name}"), found));
    let nodes = context.nodes.infos().into_iter().map(|node| {
        let offline = node.offline_devices.iter().map(|_| Encryption::Unspecified);
        (format!("node {}", node.name), Encryption::weakest(offline.chain([node.encryption()])))
    });
    let daemons: Vec<_> = masters.chain(nodes).collect();
    for (fault, subject, next_step) in [
        (Encryption::None, "these daemons are not encrypted", "replace their disks with encrypted ones"),
        (Encryption::Unspecified, "these daemons have not reported all their disks", "start, upgrade or remove them"),
    ] {
        let mut names: Vec<_> = daemons.iter().filter(|(_, found)| *found == fault).map(|(name, _)| &**name).collect();
        if !names.is_empty() {
            let more = if names.len() > MAX_NAMED_DAEMONS { " and others (see cairn status)" } else { "" };
            names.sort_unstable();
            names.truncate(MAX_NAMED_DAEMONS);
            let why = format!("cannot require encryption, because {subject}: {}{more}; {next_step}", names.join(", "));
            return Err(Refusal::GroupRefused { why });
        }
    }
    Ok(())
}

/// Returns true if encryption is required and no daemon reports an unencrypted disk. A daemon that has not reported
/// since the election was checked when the setting was made, or when it joined.
pub(crate) fn is_encrypted_at_rest(context: &Context) -> Result<bool, Failure> {
    Ok(State(context.ledger.view()?.as_ref()).requires_encryption()?
        && context.ledger.member_encryption().iter().all(|(_, found)| *found != Encryption::None)
        && !context.nodes.has_unencrypted_node())
}
