//! The warnings and failures of an operation, as a response has them.

use std::borrow::Cow;
use std::fmt::Display;

use cairn_report::{Counter, Failure, Reporter};
use parking_lot::Mutex;

use crate::error::in_plain_words;

/// Maximum number of warnings and failed keys in a response.
const MESSAGES_LIMIT: usize = 20;

/// Collects the first messages of an operation for its response.
#[derive(Default)]
pub(crate) struct Messages(Mutex<Vec<String>>);

struct NoProgress;

impl Counter for NoProgress {
    fn set(&mut self, _: u64) {}

    fn advance(&mut self, _: usize) {}
}

impl Reporter for Messages {
    fn name<'a>(&self, name: &'a str) -> Cow<'a, str> {
        format!("{name:?}").into()
    }

    fn note(&self, _: &dyn Display) {}

    fn warning(&self, text: &dyn Display) {
        let mut messages = self.0.lock();
        if messages.len() < MESSAGES_LIMIT {
            messages.push(text.to_string());
        }
    }

    fn key_failed(&self, _: &str, key: &str, failure: &Failure) {
        let why = if let Failure::Client(error) = failure { in_plain_words(error) } else { failure.to_string() };
        self.warning(&format_args!("{key:?}: {why}"));
    }

    fn counter(&self, _: &str) -> Box<dyn Counter> {
        Box::new(NoProgress)
    }
}

impl Messages {
    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}
