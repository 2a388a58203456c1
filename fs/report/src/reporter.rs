//! The callbacks through which a running operation reaches its user.

use std::borrow::Cow;
use std::fmt::Display;

use crate::failure::Failure;
use crate::quoting::quote;

/// The start of a printed warning. `cairn server` recognizes the warnings of its daemons by it.
pub const WARNING_PREFIX: &str = "cairn: warning: ";

/// Receives the messages and the progress of an operation while it runs.
pub trait Reporter: Sync {
    /// Formats a key or other user-supplied text for a message.
    fn name<'a>(&self, name: &'a str) -> Cow<'a, str>;

    /// Formats a key as the last argument of a command that the user can paste into a shell.
    fn operand(&self, key: &str) -> String {
        format!("{}{}", if key.starts_with('-') { "-- " } else { "" }, quote(key))
    }

    /// Reports a fact that needs no action.
    fn note(&self, text: &dyn Display);

    /// Reports a problem that does not stop the operation.
    fn warning(&self, text: &dyn Display);

    /// Reports that `command` failed for one of several keys.
    fn key_failed(&self, command: &str, key: &str, failure: &Failure);

    /// Starts counting an unknown number of items, such as `files restored`.
    fn counter(&self, subject: &str) -> Box<dyn Counter>;
}

/// The progress of one step of an operation. Dropping it ends the step.
pub trait Counter: Send {
    /// Sets the number of completed items.
    fn set(&mut self, done: u64);

    /// Adds to the number of completed items.
    fn advance(&mut self, items: usize);
}
