use std::io;
use std::path::{Path, PathBuf};

use cairn_report::{ExitStatus, Failure};
use clap::{Args, Command};
use clap_mangen::Man;

/// The program name and version in the footer of each manual page.
const PAGE_SOURCE: &str = concat!("cairn ", env!("CARGO_PKG_VERSION"));

/// Arguments of `cairn man-pages`, which the package build runs.
#[derive(Debug, Args)]
pub(crate) struct ManPagesArguments {
    /// Output directory
    directory: PathBuf,
}

impl ManPagesArguments {
    pub(crate) fn subject(&self) -> String {
        format!("man-pages {}", self.directory.display())
    }

    /// Writes the manual pages of the root command `cairn` and its subcommands.
    pub(crate) fn run(&self, cairn: Command) -> Result<ExitStatus, Failure> {
        let failed = |source| Failure::File { action: "write manual pages to", path: self.directory.clone(), source };
        write_all(&self.directory, cairn).map_err(failed)?;
        Ok(ExitStatus::Done)
    }
}

fn write_all(directory: &Path, cairn: Command) -> io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let mut cairn = cairn.disable_help_subcommand(true);
    cairn.build();
    write(&cairn, &[cairn.get_name().to_owned()], directory)
}

/// Writes a command's manual page under each of `names`, and then the pages of its visible subcommands and aliases.
fn write(command: &Command, names: &[String], directory: &Path) -> io::Result<()> {
    let mut page = Vec::new();
    Man::new(command.clone()).source(PAGE_SOURCE).manual("Cairn").render(&mut page)?;
    for name in names {
        std::fs::write(directory.join(format!("{name}.1")), &page)?;
    }
    for subcommand in command.get_subcommands().filter(|command| !command.is_hide_set()) {
        let words = std::iter::once(subcommand.get_name()).chain(subcommand.get_visible_aliases());
        let longer: Vec<_> = words.flat_map(|word| names.iter().map(move |name| format!("{name}-{word}"))).collect();
        write(subcommand, &longer, directory)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::write_all;
    use crate::commands::Arguments;

    #[test]
    fn visible_commands_have_a_manual_page() {
        let directory = tempfile::tempdir().unwrap();
        write_all(&directory.path().join("new"), Arguments::command()).unwrap();
        let page = |name: &str| std::fs::read_to_string(directory.path().join("new").join(name));
        for (name, expected) in [
            ("cairn.1", "cairn\\-master(1)"),
            ("cairn-access-key.1", "`cairn key` is an alias"),
            ("cairn-access-key-create.1", "cairn access\\-key create web"),
            ("cairn-key.1", "`cairn key` is an alias"),
            ("cairn-key-create.1", "cairn access\\-key create web"),
            ("cairn-master.1", "CAIRN_LOG"),
            ("cairn-node.1", "\\-\\-background\\-bandwidth"),
            ("cairn-node-drain.1", "cairn\\-node\\-drain \\- "),
        ] {
            let text = page(name).unwrap();
            assert!(text.contains(expected), "{expected} in {name}:\n{text}");
        }
        assert!(page("cairn-man-pages.1").is_err() && !page("cairn.1").unwrap().contains("man\\-pages"));
    }
}
