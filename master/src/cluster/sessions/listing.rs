//! Describes the live sessions to administrators.

use cairn_proto::ids::SessionId;
use cairn_proto::wire::{ClientStatus, KeySample};
use prost::Message;

use crate::state::failure::StateError;
use crate::state::records::SessionRecord;
use crate::state::{State, damaged, keys};

/// Maximum number of sessions in a page.
pub(super) const PAGE_SESSIONS_LIMIT: usize = 256;
/// The size, and the number of locked files, after which a page ends.
const PAGE_LIMIT_BYTES: usize = 1 << 20;
const PAGE_LOCKS_LIMIT: u64 = 16_384;

/// Adds the stored facts to the statuses from the session table, until a page is full. Omits ended sessions.
pub(super) fn complete_page(state: &State<'_>, live: Vec<ClientStatus>) -> Result<Vec<ClientStatus>, StateError> {
    let (mut page, mut size_bytes, mut lock_count) = (Vec::new(), 0, 0);
    for status in live {
        let id = SessionId(status.session);
        let Some(found) = state.message(&keys::session(id))? else { continue };
        let SessionRecord { host, purpose, version, holder: identity, opened_at_ms, .. } = found.record;
        let locks = locked_files(state, id)?;
        lock_count += locks.count;
        let status = ClientStatus { host, purpose, version, identity, opened_at_ms, locks: Some(locks), ..status };
        size_bytes += status.encoded_len();
        page.push(status);
        if size_bytes >= PAGE_LIMIT_BYTES || lock_count >= PAGE_LOCKS_LIMIT {
            break;
        }
    }
    Ok(page)
}

fn locked_files(state: &State<'_>, session: SessionId) -> Result<KeySample, StateError> {
    let (prefix, mut files) = (keys::locked_files(session), KeySample::default());
    state.each(&prefix, |marker, _| {
        let file = keys::parse_number(&prefix, marker);
        let file = file.ok_or_else(|| damaged(marker, &"invalid file number in the key"))?;
        let mut own = state.stored_locks(file)?;
        own.holders.retain(|holder| holder.session == session.0);
        if !state.valid_locks(file, &own)?.holders.is_empty() {
            files.count += 1;
            if files.keys.len() < KeySample::KEYS_LIMIT {
                files.keys.extend(state.latest_key_of_file(file)?.map(|key| key.to_string()));
            }
        }
        Ok(())
    })?;
    files.keys.sort_unstable();
    Ok(files)
}
