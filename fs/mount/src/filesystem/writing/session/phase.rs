//! The life cycle of a write session.

use parking_lot::Mutex;

use crate::filesystem::posix::FsError;

/// The stage that a write session has reached. It never returns to an earlier one, except from `Closed` to `Open`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) enum Phase {
    /// An open has started the session, but has not succeeded yet. A commit could truncate the file unasked.
    #[default]
    Prepared,
    /// A program has opened or changed the file.
    Open,
    /// The last writer has left, and the commit waits for space.
    Closed,
    /// The file has lost its name. Its handles keep working, but it is never committed.
    Unlinked,
    /// The uncommitted changes are gone. The handles get this error, and the name resolves to the last commit.
    Failed { error: FsError, has_name: bool },
    /// No writer can join. The phase before still applies to the last commit and to the remaining handles.
    Ended(Box<Self>),
}

/// The events that change a [`Phase`].
#[derive(Debug, Clone)]
pub(super) enum Event {
    /// A program opens or changes the file, or a commit that has waited for space succeeds.
    Use,
    /// The commit after the last release lacks space.
    LackSpace,
    Unlink,
    Fail(FsError),
    End,
}

impl Phase {
    fn after(self, event: Event) -> Self {
        match (self, event) {
            (ended @ Self::Ended(_), Event::End | Event::LackSpace) => ended,
            (Self::Ended(last), event) => Self::Ended(Box::new(last.after(event))),
            (phase, Event::End) => Self::Ended(Box::new(phase)),
            (Self::Failed { error, .. }, Event::Unlink) => Self::Failed { error, has_name: false },
            (failed @ Self::Failed { .. }, _) => failed,
            (phase, Event::Fail(error)) => Self::Failed { error, has_name: phase != Self::Unlinked },
            (Self::Unlinked, _) | (_, Event::Unlink) => Self::Unlinked,
            (_, Event::Use) => Self::Open,
            (_, Event::LackSpace) => Self::Closed,
        }
    }

    fn before_end(&self) -> &Self {
        if let Self::Ended(last) = self { last } else { self }
    }
}

/// The phase of one session. It can change while an operation holds the session's lock.
#[derive(Debug, Default)]
pub(super) struct LifeCycle(Mutex<Phase>);

impl LifeCycle {
    pub(super) fn apply(&self, event: Event) {
        let mut phase = self.0.lock();
        *phase = std::mem::take(&mut *phase).after(event);
    }

    /// Returns the first error, which all later operations return.
    pub(super) fn check(&self) -> Result<(), FsError> {
        if let Phase::Failed { error, .. } = self.0.lock().before_end() { Err(error.clone()) } else { Ok(()) }
    }

    pub(super) fn was_opened(&self) -> bool {
        *self.0.lock().before_end() != Phase::Prepared
    }

    pub(super) fn has_name(&self) -> bool {
        !matches!(self.0.lock().before_end(), Phase::Unlinked | Phase::Failed { has_name: false, .. })
    }

    pub(super) fn waits_for_space(&self) -> bool {
        *self.0.lock() == Phase::Closed
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(*self.0.lock(), Phase::Ended(_))
    }
}

#[cfg(test)]
mod tests {
    use super::Event::{End, Fail, LackSpace, Unlink, Use};
    use super::{FsError, LifeCycle};

    #[test]
    fn first_failure_and_the_loss_of_the_name_outlast_all_later_events() {
        let events = [Use, LackSpace, Unlink, Fail(FsError::NotFound), End];
        for first in 0..events.len() {
            let life = LifeCycle::default();
            for event in events.iter().cycle().skip(first).take(events.len()) {
                life.apply(event.clone());
            }
            for event in [Fail(FsError::Exists), Use, LackSpace] {
                life.apply(event);
            }
            assert_eq!(life.check(), Err(FsError::NotFound));
            assert!(life.has_ended() && !life.has_name() && !life.waits_for_space());
        }
    }

    #[test]
    fn closed_file_can_be_opened_again() {
        let life = LifeCycle::default();
        assert!(!life.was_opened());
        for (event, waits) in [(Use, false), (LackSpace, true), (Use, false)] {
            life.apply(event);
            assert_eq!((life.waits_for_space(), life.was_opened(), life.has_ended()), (waits, true, false));
        }
    }
}
