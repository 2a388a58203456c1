//! The records of the history: former versions of keys, the timeline of changes, and snapshots.
//!
//! The state at a log index consists of the entries and versions whose spans include that index.

mod backdating;
mod former_key;
mod former_period;
mod gap;
mod horizon;
mod lost_span;
mod recording;
mod save;
mod schedule;
mod snapshots;
mod timeline;
mod version;

pub(crate) use backdating::{backdated, is_current_at, since_of};
pub(crate) use former_key::FormerKey;
pub(crate) use former_period::FormerPeriod;
pub(crate) use gap::{Gap, VERSIONS_KEPT_WHOLE};
pub(crate) use horizon::Horizon;
pub(crate) use lost_span::LostSpan;
pub(crate) use recording::{history_period, plan_recording, update_recording};
pub(crate) use save::{DirectorySweep, Save, UNFINISHED_FORMAT};
pub(crate) use schedule::Schedule;
pub(crate) use snapshots::{Snapshot, Snapshots};
pub(crate) use timeline::{ThinnedKey, TimelinePart, TimelineRecord};
pub(crate) use version::Version;
