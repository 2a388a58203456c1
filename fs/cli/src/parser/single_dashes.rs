//! Lets `cairn find` accept its conditions with one dash, as GNU `find` spells them.

use std::ffi::OsString;

use clap::Command;

/// Adds a dash to each word of a `find` command that is a long option with one dash, and not the value of another.
pub(crate) fn double_in_find(mut line: Vec<OsString>, program: &Command) -> Vec<OsString> {
    let Some(find) = program.find_subcommand("find").filter(|_| line.get(1).is_some_and(|word| word == "find")) else {
        return line;
    };
    let mut words = line[2..].iter_mut().take_while(|word| **word != "--");
    while let Some(word) = words.next() {
        let name = word.to_str().and_then(|word| word.strip_prefix("--").or(word.strip_prefix('-')));
        if let Some(option) = find.get_arguments().find(|option| name.is_some() && option.get_long() == name) {
            *word = format!("--{}", option.get_long().unwrap_or_default()).into();
            if option.get_action().takes_values() {
                words.next();
            }
        }
    }
    line
}
