use cairn_proto::VERSION;
use clap::{Args, Command};
use clap_complete::Shell;

use crate::cli::output::{ExitStatus, Failure, console};

/// `cairn completions`: writes the completions of a shell.
#[derive(Debug, Args)]
pub(crate) struct CompletionsArguments {
    /// The shell
    #[arg(ignore_case = true)]
    shell: Shell,
}

impl CompletionsArguments {
    pub(crate) fn subject(&self) -> String {
        format!("completions {}", self.shell)
    }

    /// `cairn` is the whole command line.
    pub(crate) fn run(&self, cairn: &Command) -> Result<ExitStatus, Failure> {
        console::bytes(&script(self.shell, cairn))?;
        console::flush()?;
        Ok(ExitStatus::Done)
    }
}

fn script(shell: Shell, cairn: &Command) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut shown(cairn), "cairn", &mut script);
    script
}

/// The command line without its hidden commands, which completions would offer.
fn shown(cairn: &Command) -> Command {
    let shown = cairn.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    Command::new("cairn")
        .version(VERSION)
        .propagate_version(true)
        .long_about(cairn.get_long_about().cloned().unwrap_or_default())
        .subcommands(shown)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, ValueEnum};
    use clap_complete::Shell;

    use super::script;
    use crate::cli::Arguments;

    #[test]
    fn completions_leave_out_hidden_commands() {
        for shell in Shell::value_variants() {
            let script = String::from_utf8(script(*shell, &Arguments::command())).unwrap();
            assert!(script.contains("rebalance") && !script.contains("man-pages"), "{shell}");
        }
    }
}
