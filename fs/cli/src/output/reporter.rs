//! Connects the operations of the other crates to standard error.

use std::borrow::Cow;
use std::fmt::Display;

use cairn_report::{Counter, Failure, Reporter};

use super::console;
use super::progress::Progress;

/// Prints an operation's messages, and draws its progress on a terminal.
pub(crate) struct ConsoleReporter;

impl Reporter for ConsoleReporter {
    fn name<'a>(&self, name: &'a str) -> Cow<'a, str> {
        console::name_in_message(name)
    }

    fn note(&self, text: &dyn Display) {
        console::message(format_args!("cairn: {text}"));
    }

    fn warning(&self, text: &dyn Display) {
        console::warning(text);
    }

    fn key_failed(&self, command: &str, key: &str, failure: &Failure) {
        console::key_failure(command, key, failure);
    }

    fn counter(&self, subject: &str) -> Box<dyn Counter> {
        Box::new(Progress::counter(subject))
    }
}

impl Counter for Progress {
    fn set(&mut self, done: u64) {
        Progress::set(self, done);
    }

    fn advance(&mut self, items: usize) {
        Progress::advance(self, items);
    }
}
