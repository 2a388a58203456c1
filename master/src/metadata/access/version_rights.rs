//! The right to manage object versions.

use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::{MANAGE_VERSIONS, may_manage_versions};
use cairn_proto::wire::{Rights, S3Signer};
use cairn_proto::{Refusal, RefusalCause};

use super::validity::access_key_record;
use crate::state::State;
use crate::state::failure::Failure;

/// Returns whether `rights` allow managing the versions of `key`. `None` means unrestricted access.
pub(crate) fn manages_versions(rights: Option<&Rights>, key: &str) -> bool {
    rights.is_none_or(|rights| may_manage_versions(&rights.grants, key))
}

/// Fails unless both the sender, who has `rights`, and the caller of a gateway may manage the versions of `key`.
pub(crate) fn check_manages_versions(
    state: &State<'_>,
    rights: Option<&Rights>,
    on_behalf_of: Option<&S3Signer>,
    key: &str,
) -> Result<(), Failure> {
    let mut is_allowed = manages_versions(rights, key);
    if let Some(signer) = on_behalf_of {
        let caller = access_key_record(state, AccessKeyId::from_wire(&signer.key_id).map_err(Refusal::from)?)?;
        is_allowed &= caller.is_some_and(|caller| caller.administrator || may_manage_versions(&caller.grants, key));
    }
    if is_allowed {
        return Ok(());
    }
    let details = format!(" of {key:?}; use an access key created with --{MANAGE_VERSIONS}");
    Err(RefusalCause::MayNotManageVersions.refusal(&details).into())
}
