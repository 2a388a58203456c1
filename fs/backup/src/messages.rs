//! Messages that do not end an operation, and errors that name a backup.

use std::fmt;
use std::path::PathBuf;

use crate::error::BackupError;

/// Receives each message that does not end an operation, such as `backup verify: ...`.
pub(crate) type Notify = fn(fmt::Arguments<'_>);

/// The receiver of a restore's messages, and the target that its errors name.
pub(crate) struct Messages {
    pub(crate) place: PathBuf,
    pub(crate) notifier: Notify,
}

impl Messages {
    pub(crate) fn notify(&self, message: fmt::Arguments<'_>) {
        (self.notifier)(message);
    }

    pub(crate) fn error(&self, why: impl Into<String>) -> BackupError {
        BackupError::Unusable { path: self.place.clone(), why: why.into() }
    }
}
