//! Tests that the help of every visible command ends with valid examples.

use clap::{ArgMatches, Command, CommandFactory};

use crate::commands::Arguments;

/// Shell syntax that ends the arguments of an example: redirections, pipes and comments.
const SHELL_OPERATORS: [&str; 4] = [" <", " >", " |", " #"];

/// Splits an example line into arguments, and strips simple quotes.
fn split_arguments(line: &str) -> Vec<&str> {
    let end = SHELL_OPERATORS.iter().filter_map(|operator| line.find(operator)).min().unwrap_or(line.len());
    line[..end].split_whitespace().map(|word| word.trim_matches(['\'', '"'])).collect()
}

/// Returns the names of the nested subcommands that a parsed command line selects.
fn subcommand_path(matches: &ArgMatches) -> Vec<&str> {
    std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand()).map(|(name, _)| name).collect()
}

/// Checks that an example line parses, and runs the command at `path` or one of its subcommands.
fn check_example(line: &str, path: &[&str]) -> Result<(), String> {
    if !line.starts_with("  cairn ") {
        return Err(format!("{line:?} does not start with two spaces and `cairn `"));
    }
    let parsed = Arguments::command().try_get_matches_from(split_arguments(line));
    let matches = parsed.map_err(|error| format!("{line:?} does not parse: {error}"))?;
    if subcommand_path(&matches).starts_with(path) { Ok(()) } else { Err(format!("{line:?} runs another command")) }
}

/// Checks the heading and every example line at the end of a command's help.
fn check_help(command: &Command, path: &[&str]) -> Result<(), String> {
    let help = command.get_after_help().map_or_default(ToString::to_string);
    let mut lines = help.lines().skip_while(|line| !line.starts_with("Example"));
    let heading = lines.next();
    let examples: Vec<&str> = lines.collect();
    let expected = match examples.len() {
        0 => return Err("the help has no example".to_owned()),
        1 => "Example:",
        _ => "Examples:",
    };
    if heading != Some(expected) {
        return Err(format!("the heading must be {expected:?}"));
    }
    examples.into_iter().try_for_each(|line| check_example(line, path))
}

/// Returns the errors in the examples of a command and its visible subcommands.
fn collect_errors(command: &Command, path: &[&str]) -> Vec<String> {
    let own = check_help(command, path).err().map(|error| format!("cairn {}: {error}", path.join(" ")));
    let visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    let nested = visible.flat_map(|subcommand| collect_errors(subcommand, &[path, &[subcommand.get_name()]].concat()));
    own.into_iter().chain(nested).collect()
}

#[test]
fn every_visible_command_has_valid_examples() {
    let errors = collect_errors(&Arguments::command(), &[]);
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn invalid_examples_are_detected() {
    assert_eq!(check_example("  cairn ls 'photos/*' | head", &["ls"]), Ok(()));
    for line in ["cairn ls", "  cairn ls --no-such-flag", "  cairn status"] {
        assert!(check_example(line, &["ls"]).is_err(), "{line}");
    }
    assert!(check_help(&Command::new("ls"), &["ls"]).is_err());
}
