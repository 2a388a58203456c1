//! The preview of a command's changes, and the question whether to apply them.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

use cairn_report::Failure;
use cairn_undo::ReturningSetting;

use crate::names::Name;
use crate::output::console;

/// Number of keys that a preview names for each verb.
const NAMED_KEYS: usize = 10;

/// The first subjects of each verb, and the number of the others.
#[derive(Debug, Default)]
pub(super) struct Preview(BTreeMap<&'static str, (Vec<String>, u64)>);

impl Preview {
    pub(super) fn add(&mut self, verb: &'static str, subject: impl Into<String>) {
        let (named, others) = self.0.entry(verb).or_default();
        if named.len() < NAMED_KEYS {
            named.push(subject.into());
        } else {
            *others += 1;
        }
    }

    pub(super) fn add_setting(&mut self, setting: &ReturningSetting, given: &Name) {
        let key = given.printed(&setting.key);
        match setting.name {
            Some(name) => self.add("set", format!("{name} of {key}")),
            None => self.add("publish", key),
        }
    }

    pub(super) fn print(&self) -> Result<(), Failure> {
        for (verb, (named, others)) in &self.0 {
            let rest = (*others > 0).then(|| format!("... and {others} more"));
            named.iter().chain(&rest).try_for_each(|subject| console::line(format_args!("{verb:7} {subject}")))?;
        }
        console::flush()
    }
}

/// Asks `question` and returns whether the user agrees, or `None` without a terminal.
pub(super) async fn ask(question: &str) -> Result<Option<bool>, Failure> {
    Ok(read_reply(&format!("{question} [y/N]")).await?.map(|reply| is_yes(&reply)))
}

pub(super) fn is_yes(reply: &str) -> bool {
    ["y", "yes"].contains(&reply.to_lowercase().as_str())
}

/// Prints `prompt` and returns the user's reply, or `None` without a terminal.
pub(super) async fn read_reply(prompt: &str) -> Result<Option<String>, Failure> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(None);
    }
    console::message(format_args!("{prompt}"));
    let reply = cairn_proto::spawn_blocking(|| io::stdin().lines().next().transpose()).await;
    let reply = reply.unwrap_or_else(|error| Err(error.into())).map_err(Failure::Input)?.unwrap_or_default();
    Ok(Some(reply.trim().to_owned()))
}
