//! Finds the public ACLs and bucket settings that keys had in the past and lack now.

use cairn_proto::records::{Key, KeyEntry, PublicBlock, bucket_of};
use cairn_proto::{Refusal, wire};

use crate::state::State;
use crate::state::buckets::setting_key;
use crate::state::failure::{Failure, StateError};

/// Maximum number of keys that one request examines.
const KEYS_PER_PAGE: usize = 1000;

/// Examines the first of `keys`. The settings of a bucket may be large, so they end the page.
pub(super) fn list_lost_settings(
    state: &State<'_>,
    keys: &[wire::PastKey],
) -> Result<wire::ListLostSettingsResponse, Failure> {
    let mut page = wire::ListLostSettingsResponse::default();
    for past in keys.iter().take(KEYS_PER_PAGE) {
        page.examined += 1;
        page.lost.extend(lost_by(state, past)?);
        if page.lost.last().is_some_and(|last| !last.bucket_settings.is_empty()) {
            break;
        }
    }
    Ok(page)
}

fn lost_by(state: &State<'_>, past: &wire::PastKey) -> Result<Option<wire::LostSettings>, Failure> {
    let key = Key::try_from(past.key.as_str()).map_err(Refusal::from)?;
    let Some((bucket, version)) = bucket_of(&past.key).zip(state.version_at(&past.key, past.at_index)?) else {
        return Ok(None);
    };
    let (old, mut bucket_settings) = (version.entry.entry, Vec::new());
    if bucket == past.key {
        let versions = state.versions(bucket, u64::MAX, usize::MAX)?.into_iter().rev();
        let later = versions.filter(|later| later.since >= version.since && later.entry.entry.file == old.file);
        for setting in later.map(|later| later.bucket_settings).find(|saved| !saved.is_empty()).unwrap_or_default() {
            if !state.exists(&setting_key(setting.kind(), bucket))? {
                bucket_settings.push(setting);
            }
        }
    }
    // Clients restore the settings in this order, and a suspended policy must not apply in between.
    bucket_settings.sort_by_key(|setting| !PublicBlock::KINDS.contains(&setting.kind()));
    if !version.was_public && bucket_settings.is_empty() {
        return Ok(None);
    }
    let current = match state.stamped_entry(&key)? {
        Some(current) if has_same_data(state, &old, &current.entry)? => Some(current),
        _ => None,
    };
    if current.is_some() && state.is_public(&key)? {
        return Ok(None);
    }
    Ok(Some(wire::LostSettings {
        key: past.key.clone(),
        at_index: past.at_index,
        current: current.map(Into::into),
        bucket_settings,
        refuses_acls: PublicBlock::NewAcls.applies(&state.public_limits(bucket)?),
    }))
}

/// Returns whether the metadata proves that both entries have the same bytes.
fn has_same_data(state: &State<'_>, old: &KeyEntry, new: &KeyEntry) -> Result<bool, StateError> {
    let Some((one, other)) = state.blob(old.blob)?.zip(state.blob(new.blob)?) else { return Ok(false) };
    let (one, other) = (one.record, other.record);
    Ok(new.is_recoding_of(old)
        || (old.size_bytes, one.blob.extents, one.pages) == (new.size_bytes, other.blob.extents, other.pages))
}
