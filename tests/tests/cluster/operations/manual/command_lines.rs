//! Checks the `cairn` commands and flags in all code blocks against the program's help, without running them.

use std::collections::BTreeMap;
use std::process::Command;

use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput};

use super::page;

/// The directories that contain pages.
const DIRECTORIES: [&str; 9] = ["", "codec", "fs", "fs/docs", "fs/docs/reference", "master", "node", "proto", "tests"];
/// Words that may precede the name of a program.
const PREFIXES: [&str; 9] = ["$", "!", "do", "exec", "if", "sudo", "then", "until", "while"];

/// Returns the arguments of each `cairn` command in a script.
fn command_lines(script: &str) -> Vec<Vec<String>> {
    let script = script.replace("\\\n", " ");
    let code = script.lines().filter_map(|line| line.split("# ").next());
    let arguments = |command: &str| -> Option<Vec<String>> {
        let mut words = command.split_whitespace().skip_while(|word| PREFIXES.contains(word) || word.contains('='));
        (words.next()?.rsplit('/').next()? == "cairn").then(|| words.map(str::to_owned).collect())
    };
    code.flat_map(|line| line.split(['|', ';', '&', '(', ')'])).filter_map(arguments).collect()
}

/// A cache of the output of `cairn help`.
#[derive(Default)]
struct Help(BTreeMap<Vec<String>, Option<String>>);

impl Help {
    /// Returns the help of a command, or `None` if the command does not exist.
    fn of(&mut self, command: &[String]) -> Option<String> {
        let query = || {
            let output = CommandOutput::run(Command::new(cairn_binary()).arg("help").args(command), COMMAND_DEADLINE);
            output.succeeded().then(|| output.text())
        };
        self.0.entry(command.to_vec()).or_insert_with(query).clone()
    }

    /// Returns the first command or flag in `arguments` that does not exist.
    fn first_unknown(&mut self, arguments: &[String]) -> Option<String> {
        let mut help = self.of(&[]).unwrap();
        for (index, word) in arguments.iter().enumerate() {
            let has_commands = ["<COMMAND>\n", "[COMMAND]"].iter().any(|usage| help.contains(usage));
            if !has_commands || !word.starts_with(char::is_lowercase) || word == "help" {
                break;
            }
            match self.of(&arguments[..=index]) {
                Some(next) => help = next,
                // `cairn invite` takes a name in place of a subcommand.
                None if help.contains("<NAME>\n") => break,
                None => return Some(word.clone()),
            }
        }
        let flags_of = |line| str::split_whitespace(line).take_while(|word| word.starts_with('-'));
        let known: Vec<&str> =
            help.lines().flat_map(flags_of).filter_map(|flag| flag.split([',', '.', '[', '=']).next()).collect();
        let own = arguments.iter().take_while(|word| *word != "--");
        own.flat_map(|word| flags(word)).find(|flag| !known.contains(&flag.as_str()))
    }
}

/// Returns the flags in one argument: `--at` for `--at=1h`, and `-l` and `-d` for `-ld`.
fn flags(argument: &str) -> Vec<String> {
    match argument.split_once('=').map_or(argument, |(name, _)| name).strip_prefix('-') {
        None | Some("-") => Vec::new(),
        Some(long) if long.starts_with('-') => vec![format!("-{long}")],
        Some(letters) => letters.chars().map(|letter| format!("-{letter}")).collect(),
    }
}

#[test]
fn documented_commands_and_flags_exist() {
    let (mut help, mut faults) = (Help::default(), Vec::new());
    for path in DIRECTORIES.into_iter().flat_map(page::list) {
        for arguments in page::blocks(&page::read(&path)).iter().flat_map(|block| command_lines(&block.text)) {
            if let Some(unknown) = help.first_unknown(&arguments) {
                faults.push(format!("{path}: `{unknown}` in `cairn {}` does not exist", arguments.join(" ")));
            }
        }
    }
    assert!(!help.0.is_empty(), "no page contains a command");
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn detects_unknown_commands_and_flags() {
    let script = "cairn ls -ld --at=1h | sort -Z  # --remark\nchown cairn file\ncairn frob; A=1 bin/cairn server frab
        until cairn node list \\\n --jso; do cairn ls -lZ; done";
    let mut help = Help::default();
    let unknown: Vec<_> = command_lines(script).iter().filter_map(|arguments| help.first_unknown(arguments)).collect();
    assert_eq!(unknown, ["frob", "frab", "--jso", "-Z"]);
}
