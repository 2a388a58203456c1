//! Paginated listing of key-value entries.

use cairn_proto::wire;

use crate::state::failure::Failure;
use crate::state::keys;
use crate::store::View;

/// Maximum number of entries in a page.
const PAGE_ENTRIES: usize = 1000;
/// Size at which a page ends. The last entry may exceed it, but the page stays below the gRPC message limit.
const PAGE_BYTES: usize = 1 << 20;
/// Number of entries read from the store at a time. Small because each value may be 1 MiB.
const SCAN_ENTRIES: usize = 8;

/// Returns the entries under `request.prefix` that follow `request.start_after`, up to the limits of a page.
pub(super) fn list_page(
    view: &dyn View,
    request: &wire::ListValuesRequest,
) -> Result<wire::ListValuesResponse, Failure> {
    let prefix = [keys::VALUES, request.prefix.as_bytes()].concat();
    let end = keys::end_of(&prefix);
    let mut start = keys::successor(&[keys::VALUES, request.start_after.as_bytes()].concat()).max(prefix.into());
    let (mut page, mut size_bytes) = (wire::ListValuesResponse::default(), 0);
    while start < end {
        let found = view.scan(&start, &end, SCAN_ENTRIES)?;
        let Some((last, _)) = found.last() else { break };
        start = keys::successor(last);
        for (place, stored) in found {
            // Only validated UTF-8 keys are stored, so the conversion is lossless.
            let key = String::from_utf8_lossy(&place[keys::VALUES.len()..]).into_owned();
            size_bytes += key.len() + stored.value.len();
            page.values.push(wire::ListedValue { key: key.clone(), value: stored.value });
            if page.values.len() == PAGE_ENTRIES || size_bytes >= PAGE_BYTES {
                page.continue_after = key;
                return Ok(page);
            }
        }
    }
    Ok(page)
}
