//! Bounds the memory of `cairn changes`: of a long run of similar events, the grouping needs only a few.

use std::collections::HashMap;

use cairn_client::ChangedKey;

use super::events::{Events, destroys, is_append, is_deletion};
use super::own_files::is_record_of_use;

/// Removes each event that lies between two similar ones which are less than `span_ms` apart. `merge` gets it together
/// with the earlier one, which stays and belongs to the same change.
pub(super) fn thin_runs(events: &mut Events, span_ms: u64, mut merge: impl FnMut(&ChangedKey, &ChangedKey)) {
    let (mut runs, mut is_removed) = (HashMap::<_, (usize, Option<usize>)>::new(), vec![false; events.all.len()]);
    for (position, event) in events.all.iter().enumerate() {
        if events.is_journal(&event.key)
            || events.databases.contains(&event.key)
            || is_record_of_use(event, &events.prefix)
        {
            continue;
        }
        let (origin, kind) = (&event.origin, (is_deletion(event), is_append(event), destroys(event)));
        let run =
            runs.entry((origin.command, &origin.host, &origin.user, &event.client, kind)).or_insert((position, None));
        let (kept, middle) = (&events.all[run.0], run.1.map(|middle| (middle, &events.all[middle])));
        *run = match middle {
            _ if run.0 == position || kept.origin != *origin => (position, None),
            Some((at, middle)) if kept.at_ms.abs_diff(event.at_ms) < span_ms => {
                merge(kept, middle);
                is_removed[at] = true;
                (run.0, Some(position))
            }
            _ => (run.1.unwrap_or(run.0), Some(position)),
        };
    }
    let mut is_removed = is_removed.into_iter();
    events.all.retain(|_| is_removed.next() == Some(false));
    events.sort();
}
