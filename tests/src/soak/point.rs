//! A time or a snapshot, with the state that a group of files had then.

use std::process::Command;
use std::time::Duration;

use super::client::{Client, Recorded};
use super::event::{Access, ComparisonKind, Place};
use super::file_group::FileGroup;
use crate::{COMMAND_DEADLINE, CommandOutput, wait};

/// Minimum distance between a recorded time and any change of the group. The masters compare whole milliseconds.
const TIME_MARGIN: Duration = Duration::from_millis(2);

#[derive(Debug)]
pub(super) struct Point {
    kind: ComparisonKind,
    /// The argument of `--at`.
    name: String,
    group: FileGroup,
}

impl Point {
    /// Records the current time. All changes of the group must have been applied.
    pub(super) fn now(group: &FileGroup) -> Self {
        wait::pause(TIME_MARGIN);
        let date = CommandOutput::run(Command::new("date").arg("+@%s.%N"), COMMAND_DEADLINE).expect_success();
        wait::pause(TIME_MARGIN);
        Self { kind: ComparisonKind::Time, name: date.text().trim().to_owned(), group: group.clone() }
    }

    /// Creates a snapshot. All changes of the group must have been applied.
    pub(super) fn snapshot(client: &Client, group: &FileGroup) -> Recorded<Self> {
        let name = format!("snapshot-{}", client.new_id());
        client.target(Place::CommandLine, &name, Access::Write)?.command(&["snapshot", "create", &name], &[])?;
        Ok(Self { kind: ComparisonKind::Snapshot, name, group: group.clone() })
    }

    /// Returns true if thinning the versions of `group` may change the state at this point.
    pub(super) fn is_time_of(&self, group: &FileGroup) -> bool {
        self.kind == ComparisonKind::Time && self.group.prefix == group.prefix
    }

    /// Reads the group at this point, and records the result for the checker.
    pub(super) fn compare(&self, client: &Client) -> Recorded {
        self.group.compare(client, self.kind, Some(&self.name), client.clock().now()).map(drop)
    }

    /// Compares the state a last time, and deletes the snapshot. The final checks delete any that a failure leaves.
    pub(super) fn finish(self, client: &Client) -> Recorded {
        self.compare(client)?;
        if self.kind == ComparisonKind::Snapshot {
            let target = client.target(Place::CommandLine, &self.name, Access::Write)?;
            target.command(&["snapshot", "delete", &self.name, "--yes"], &[])?;
        }
        Ok(())
    }
}
