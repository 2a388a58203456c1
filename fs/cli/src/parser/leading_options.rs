use std::ffi::OsString;

use clap::Command;

/// Options shared by all commands that connect to a cluster. Each takes a value.
const CLUSTER_OPTIONS: [&str; 4] = ["--masters", "--config", "--access-key", "--locality"];

/// Moves cluster options from before the subcommand to after it, where clap expects them: `cairn --masters LIST ls`
/// becomes `cairn ls --masters LIST`.
pub(crate) fn move_after_subcommand(mut line: Vec<OsString>, program: &Command) -> Vec<OsString> {
    let mut end = 1;
    while let Some(option_length) = line.get(end).and_then(option_length) {
        end = line.len().min(end + option_length);
    }
    let leading: Vec<OsString> = line.drain(1.min(line.len())..end.min(line.len())).collect();
    let (mut command, mut place) = (program, 1);
    while let Some(subcommand) = line.get(place).and_then(|word| command.find_subcommand(word)) {
        (command, place) = (subcommand, place + 1);
    }
    line.splice(place.min(line.len())..place.min(line.len()), leading);
    line
}

/// Returns the number of arguments that a cluster option occupies (1 or 2), or `None` if `word` is not such an option.
fn option_length(word: &OsString) -> Option<usize> {
    let (name, value) =
        word.to_str()?.split_once('=').map_or((word.to_str()?, None), |(name, value)| (name, Some(value)));
    CLUSTER_OPTIONS.contains(&name).then_some(if value.is_some() { 1 } else { 2 })
}

#[cfg(test)]
mod tests {
    use super::move_after_subcommand;
    use crate::commands::Arguments;
    use clap::CommandFactory;
    use std::ffi::OsString;

    fn reorder(line: &str) -> String {
        let words = line.split_whitespace().map(OsString::from).collect();
        let reorder = move_after_subcommand(words, &Arguments::command());
        reorder.iter().map(|word| word.to_str().unwrap()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn cluster_options_can_precede_the_subcommand() {
        assert_eq!(reorder("cairn --masters a:1,b:2 ls -l"), "cairn ls --masters a:1,b:2 -l");
        assert_eq!(
            reorder("cairn --config=/f --locality dc=a node list"),
            "cairn node list --config=/f --locality dc=a"
        );
        assert_eq!(reorder("cairn --masters a:1 cat -- --masters"), "cairn cat --masters a:1 -- --masters");
    }

    #[test]
    fn other_command_lines_are_unchanged() {
        for line in ["", "cairn", "cairn --version", "cairn --masters", "cairn --masters a:1", "cairn put --config f x"]
        {
            assert_eq!(reorder(line), line);
        }
    }
}
