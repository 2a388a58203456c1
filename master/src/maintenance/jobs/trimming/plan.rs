//! Decides which rows of a segment to keep.

use cairn_proto::ids::SegmentId;
use cairn_proto::records::{RowSet, Segment, Trim};

use crate::state::failure::{Failure, StateError};
use crate::state::trim::{bytes_in, is_worth_trimming, put_trim};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum number of row ranges in a trim, so that it fits in a message. One blob has at most an eighth as many.
const RANGES_LIMIT: usize = 131_072;

/// The next work on a segment.
#[derive(Debug, PartialEq)]
pub(super) enum Work {
    /// Measure and record a trim that keeps these rows, and then apply it.
    Start(RowSet),
    /// Apply the recorded trim.
    Finish(Trim),
}

/// Returns the work that a segment needs, if any.
pub(super) fn decide_work(state: &State<'_>, id: SegmentId) -> Result<Option<(Segment, Work)>, StateError> {
    let Some(segment) = state.segment(id)?.map(|found| found.record) else { return Ok(None) };
    let Some(used) = used_rows(state, &segment, state.page_uses(id)?)? else { return Ok(None) };
    let work = match state.trim_progress(&segment)? {
        // After a rollback, a blob may need rows that only some nodes have trimmed.
        Some((trim, _)) if !trim.rows.includes(&used) => None,
        Some((trim, false)) => Some(Work::Finish(trim)),
        _ if !(1..=RANGES_LIMIT).contains(&used.ranges().len()) => None,
        _ => is_worth_trimming(bytes_in(&used, &segment)?, state.held_bytes(&segment)?).then_some(Work::Start(used)),
    };
    Ok(work.map(|work| (segment, work)))
}

/// Records a measured trim if it still keeps every used row. Returns whether it did.
///
/// Every new user changes one of the two use counts, and reads the trim. So whichever of the two commands is later in
/// the log is planned again.
pub(super) fn plan_trim(session: &mut StoreSession, measured: &Segment, trim: &Trim) -> Result<bool, Failure> {
    let (state, id) = (State(session), measured.id);
    let Some(segment) = state.segment(id)?.map(|found| found.record) else { return Ok(false) };
    let used = used_rows(&State(session.view()), &segment, state.page_uses(id)?)?;
    let is_valid = used.is_some_and(|used| trim.rows.includes(&used))
        && state.trim(&segment)?.is_none_or(|earlier| earlier.rows.includes(&trim.rows))
        && segment.chunks == measured.chunks
        && !state.exists(&keys::repair(id))?;
    if is_valid {
        put_trim(session, id, trim, false);
    }
    Ok(is_valid)
}

/// Returns the rows that the segment's users refer to. Returns `None` if a user is not indexed, or if the rows are too
/// many for any trim.
fn used_rows(state: &State<'_>, segment: &Segment, page_uses: u64) -> Result<Option<RowSet>, StateError> {
    let prefix = keys::partial_use(segment.id, &[]);
    let (mut used, mut users) = (RowSet::default(), 0);
    let is_small = |rows: &RowSet| bytes_in(rows, segment).map(|bytes| is_worth_trimming(bytes, segment.length_bytes));
    state.each(&prefix, |key, _| {
        if let Some(user) = keys::parse_id(&prefix, key)
            && is_small(&used)?
        {
            let rows = RowSet::used_by(&state.extents_of_user(user)?, segment.id);
            users += u64::from(rows != RowSet::default());
            used = used.ranges().chain(rows.ranges()).collect();
        }
        Ok(())
    })?;
    Ok((users == segment.uses + page_uses && is_small(&used)?).then_some(used))
}
