use cairn_proto::VERSION;
use cairn_report::{ExitStatus, Failure};
use clap::{Args, Command};
use clap_complete::Shell;

use crate::output::console;

/// Arguments of `cairn completions`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn completions bash > /etc/bash_completion.d/cairn")]
pub(crate) struct CompletionsArguments {
    /// Shell to generate completions for
    #[arg(ignore_case = true)]
    shell: Shell,
}

impl CompletionsArguments {
    pub(crate) fn subject(&self) -> String {
        format!("completions {}", self.shell)
    }

    /// Writes the completion script for the root command `cairn` to standard output.
    pub(crate) fn run(&self, cairn: &Command) -> Result<ExitStatus, Failure> {
        console::bytes(&script(self.shell, cairn))?;
        console::flush()?;
        Ok(ExitStatus::Done)
    }
}

fn script(shell: Shell, cairn: &Command) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut visible_commands(cairn), "cairn", &mut script);
    script
}

/// Returns the root command without its hidden subcommands, which the completion script would otherwise offer.
fn visible_commands(cairn: &Command) -> Command {
    let visible_commands = cairn.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    Command::new("cairn")
        .version(VERSION)
        .propagate_version(true)
        .long_about(cairn.get_long_about().cloned().unwrap_or_default())
        .subcommands(visible_commands)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, ValueEnum};
    use clap_complete::Shell;

    use super::script;
    use crate::commands::Arguments;

    #[test]
    fn completions_leave_out_hidden_commands() {
        for shell in Shell::value_variants() {
            let script = String::from_utf8(script(*shell, &Arguments::command())).unwrap();
            assert!(script.contains("rebalance") && !script.contains("man-pages"), "{shell}");
        }
    }

    #[test]
    fn bash_completes_access_key_and_its_alias() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), script(Shell::Bash, &Arguments::command())).unwrap();
        let complete = r#". "$0"; COMP_WORDS=(cairn "$1" ro); COMP_CWORD=2; _cairn cairn ro "$1"; echo $COMPREPLY"#;
        for name in ["access-key", "key"] {
            let mut bash = std::process::Command::new("bash");
            let output = bash.args(["-c", complete]).arg(file.path()).arg(name).output().unwrap();
            assert_eq!(output.stdout, b"rotate\n", "{name}: {output:?}");
        }
    }
}
