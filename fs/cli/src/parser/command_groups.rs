//! Groups the commands in `cairn --help` by task. clap itself lists all subcommands under one heading.

use clap::Command;

/// Headings and their commands, in the order of the help.
const GROUPS: [(&str, &[&str]); 11] = [
    ("Run a cluster", &["dev", "server", "master", "node", "s3"]),
    ("Work with files", &["mount", "umount", "put", "get", "cat", "ls", "stat", "cp", "mv", "rm"]),
    ("React to changes", &["watch", "queue"]),
    ("Undo and back up", &["undo", "changes", "versions", "undelete", "revert", "snapshot", "backup"]),
    ("Keep and lock versions", &["versioning", "retain"]),
    ("Search and manage space", &["find", "du", "quota", "placement", "recode"]),
    ("Control access", &["invite", "security", "access-key", "client"]),
    ("Monitor", &["status", "ready", "debug"]),
    ("Check and repair", &["heal", "scrub", "fsck", "orphans"]),
    ("Configure", &["settings", "config", "completions"]),
    ("Store small values", &["kv"]),
];

/// Returns the root command with a help template that lists its subcommands in groups.
///
/// clap does not wrap the text of a template, so each command's summary must fit on its line.
pub(crate) fn with_grouped_help(cairn: Command) -> Command {
    let (header, literal) = (*cairn.get_styles().get_header(), *cairn.get_styles().get_literal());
    let width = GROUPS.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or_default();
    let mut lines = vec!["{about-with-newline}\n{usage-heading} {usage}".to_owned()];
    for (heading, names) in GROUPS {
        lines.push(format!("\n{header}{heading}:{header:#}"));
        for name in names {
            let summary = cairn.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
            lines.push(format!("  {literal}{name:width$}{literal:#}  {summary}"));
        }
    }
    lines.push(format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}"));
    cairn.help_template(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory};

    use super::{GROUPS, with_grouped_help};
    use crate::commands::Arguments;
    use crate::parser::parse;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let cairn = Arguments::command();
        let visible = cairn.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn every_form_of_the_help_shows_the_groups() {
        for (line, exit_code) in [("cairn --help", 0), ("cairn -h", 0), ("cairn help", 0), ("cairn", 2)] {
            let error = parse(line.split(' ').map(Into::into)).unwrap_err();
            assert_eq!(error.exit_code(), exit_code, "{line}");
            let help = error.to_string();
            for (heading, names) in GROUPS {
                let rows = help.lines().skip_while(|row| row.strip_suffix(':') != Some(heading)).skip(1);
                let listed: Vec<&str> = rows.map_while(|row| row.split_whitespace().next()).collect();
                assert_eq!(listed, names, "{line}:\n{help}");
            }
            for expected in ["Usage: cairn <COMMAND>", "\n  rm           Delete keys\n", "--version", "\nExamples:"] {
                assert!(help.contains(expected), "{expected} in {line}:\n{help}");
            }
        }
    }

    #[test]
    fn help_fits_in_80_columns() {
        let help = with_grouped_help(Arguments::command()).term_width(80).render_help().to_string();
        assert_eq!(help.lines().find(|line| line.len() > 80), None);
    }
}
