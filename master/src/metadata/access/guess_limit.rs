//! Limits the rate at which one address can try unknown tokens.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use cairn_proto::Refusal;
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_mins(1);
/// Number of wrong guesses of one address in a window.
pub(super) const MAX_GUESSES: u32 = 10;
/// Number of addresses with a budget of their own. All others share one.
const MAX_ADDRESSES: usize = 1024;

#[derive(Default)]
pub(super) struct GuessLimit {
    window_start: Option<Instant>,
    wrong: HashMap<Option<IpAddr>, u32>,
}

impl GuessLimit {
    /// Counts a guess. Beyond the limit it also refuses a right one, which would otherwise still be revealed.
    pub(super) fn admit(&mut self, from: Option<IpAddr>, is_right: bool, now: Instant) -> Result<(), Refusal> {
        if self.window_start.is_none_or(|start| now - start >= WINDOW) {
            *self = Self { window_start: Some(now), wrong: HashMap::new() };
        }
        let from = from.filter(|_| self.wrong.len() < MAX_ADDRESSES || self.wrong.contains_key(&from));
        if self.wrong.get(&from).is_some_and(|count| *count >= MAX_GUESSES) {
            let why = "too many unknown tokens came from this address; try again in a minute".to_owned();
            return Err(Refusal::AccessDenied { why });
        }
        if !is_right {
            *self.wrong.entry(from).or_default() += 1;
        }
        Ok(())
    }
}
