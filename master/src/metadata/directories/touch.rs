use cairn_proto::records::{AttributeMask, Attributes, ChangeTime, DIRECTORY_TOUCHES_LIMIT, Precondition};
use cairn_proto::{Refusal, wire};

use super::marker::Marker;
use crate::metadata::blobs::{KeyChanges, plan_set_attributes};
use crate::state::State;
use crate::state::failure::Failure;
use crate::store::StoreSession;

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// A request to advance the times of one marker.
#[derive(Debug, Clone)]
pub(super) struct Touch {
    marker: Marker,
    file: u64,
    time: ChangeTime,
}

impl Touch {
    /// Validates the touches of a request.
    pub(super) fn parse_all(touches: &[wire::DirectoryTouch]) -> Result<Vec<Self>, Refusal> {
        if touches.len() > DIRECTORY_TOUCHES_LIMIT {
            let count = touches.len();
            let why = format!("too many directories in one request: {count}; the limit is {DIRECTORY_TOUCHES_LIMIT}");
            return Err(Refusal::InvalidRequest { why });
        }
        let parse = |touch: &wire::DirectoryTouch| {
            Ok(Self { marker: touch.marker.as_str().try_into()?, file: touch.file, time: ChangeTime(touch.time_ns) })
        };
        touches.iter().map(parse).collect()
    }

    /// Plans the new mtime and ctime. Skips a marker that was deleted, replaced or changed at the same time or later.
    pub(super) fn plan(&self, session: &mut StoreSession, key_changes: &mut KeyChanges) -> Result<(), Failure> {
        let found = State(session).stamped_entry(self.marker.key())?;
        let Some(old) = found.filter(|old| old.entry.file == self.file && old.changed < self.time) else {
            return Ok(());
        };
        let attributes = Attributes {
            mtime_seconds: (self.time.0 / NANOSECONDS_PER_SECOND).cast_signed(),
            mtime_nanoseconds: (self.time.0 % NANOSECONDS_PER_SECOND) as u32,
            ..old.entry.attributes
        };
        let change = (attributes, AttributeMask::MTIME);
        plan_set_attributes(session, self.marker.key(), Precondition::None, change, self.time, key_changes).map(drop)
    }
}
