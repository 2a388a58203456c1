//! The table of mount options in `cairn mount --help`.

/// Width of the first column. A longer entry gets a line of its own.
const SYNTAX_COLUMNS: usize = 21;

/// The syntax and the description of each option. Lines are broken here, because clap and man would wrap them into the
/// first column.
const OPTIONS: &[(&str, &str)] = &[
    ("directories", "Show the key a/b/c as a path"),
    ("prefix=PREFIX", "Like --prefix, as a key with its final / or *"),
    ("at=POINT", "Same as --at; the mount is read-only"),
    ("inexact", "Same as --inexact"),
    ("ro, rw", "Refuse or allow changes [default: rw]"),
    ("noexec, exec", "Refuse or allow running programs\n[default: exec]"),
    ("nosymfollow, symfollow", "Refuse or allow following symbolic links\n[default: symfollow]"),
    ("allow_other", "Let other users access the mount"),
    ("uid=ID, gid=ID", "Show this numeric owner or group for all files"),
    ("inherit_owner", "Give new files the owner and group of their\ndirectory"),
    ("umask=MODE", "Show all files with mode 777 minus these bits"),
    (
        "connect=first|later",
        "Fail without a master, or mount and keep\ntrying; at= always connects first\n[default: first; later for fstab and mount -t]",
    ),
    ("access_key=FILE", "Same as --access-key"),
    ("layout=N+M", "Data and code chunks of new files\n[default: the cluster's layout]"),
    ("commit=TIME", "Commit appends, and save other open files as\nunfinished versions, this often [default: 30s]"),
    ("commit_all", "Commit all open files instead of saving them;\nother hosts see them unfinished"),
    (
        "write_timeout=TIME",
        "Fail a write and discard its uncommitted data\nafter this time without progress\n[default: 0, wait for the cluster]",
    ),
    (
        "on_killed_writer=commit|abort",
        "Store or discard the uncommitted data of a\nprogram that is killed [default: commit]",
    ),
    ("cto, nocto", "Ask the masters at every open, or let readers\nsee other hosts' changes late [default: cto]"),
    ("locks=cluster|local", "Apply file locks to all mounts, or only to\nthis one [default: cluster]"),
    (
        "hardlinks=refuse|copy",
        "Refuse hard links, or create an independent\nfile that shares the data [default: refuse]",
    ),
    (
        "user_xattr, nouser_xattr",
        "Allow or refuse user.* extended attributes\n[default: allowed with directories or xattrs]",
    ),
    ("xattrs", "Show blob metadata as extended attributes"),
    ("cache_size=SIZE", "Memory for the read cache; half the default on\na host with less than 6 GiB [default: 64MiB]"),
    (
        "write_memory=SIZE",
        "Memory for write buffers; half the default on\na host with less than 6 GiB [default: 96MiB]",
    ),
    (
        "write_path=auto|direct|relay",
        "Send each chunk to its node, or the data once\nthrough one node [default: auto, by the link]",
    ),
    ("cache_dir=DIR", "Same as --cache-dir"),
    ("cache_dir_size=SIZE", "Same as --cache-dir-size"),
    ("bandwidth=SIZE", "Bytes read and written per second\n[default: 0, no limit]"),
    ("http=HOST:PORT", "Serve metrics and health checks"),
    ("public_http, insecure", "Allow a non-loopback address for http"),
];

/// Returns the table with its heading.
pub(super) fn table() -> String {
    let new_line = format!("\n{}", " ".repeat(SYNTAX_COLUMNS + 4));
    let rows = OPTIONS.iter().map(|(syntax, description)| {
        let gap = if syntax.len() > SYNTAX_COLUMNS { new_line.as_str() } else { "  " };
        format!("  {syntax:SYNTAX_COLUMNS$}{gap}{}", description.replace('\n', &new_line))
    });
    format!("Mount options (-o):\n{}", rows.collect::<Vec<_>>().join("\n"))
}

/// Returns the syntax of all options, separated by commas.
pub(super) fn syntax_list() -> String {
    OPTIONS.iter().map(|(syntax, _)| *syntax).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cairn_client::ClientOptions;
    use cairn_mount::fuse::MountOptions;
    use clap::CommandFactory;

    use super::{OPTIONS, syntax_list, table};
    use crate::commands::Arguments;
    use crate::commands::mount::options::{InvalidOption, MountOption};

    /// The columns that a manual page has for text on a terminal of 80.
    const MANUAL_COLUMNS: usize = 71;

    /// Returns options that match `syntax`: one for each choice, or one with a value for the placeholder.
    fn examples(syntax: &str) -> Vec<String> {
        let Some((name, placeholder)) = syntax.split_once('=') else { return vec![syntax.to_owned()] };
        let values = match placeholder {
            "PREFIX" | "FILE" | "DIR" => "a/b/",
            "POINT" | "TIME" => "10m",
            "ID" | "MODE" => "27",
            "N+M" => "6+3",
            "SIZE" => "1GiB",
            "HOST:PORT" => "127.0.0.1:9100",
            choices => choices,
        };
        values.split('|').map(|value| format!("{name}={value}")).collect()
    }

    #[test]
    fn parser_accepts_every_option_in_the_table() {
        for example in syntax_list().split(", ").flat_map(examples) {
            assert_ne!(example.parse::<MountOption>().expect(&example), MountOption::Ignored, "{example}");
        }
    }

    #[test]
    fn table_has_every_option_of_the_parser() {
        let is_known = |word: &str| {
            !matches!(
                word.parse::<MountOption>(),
                Ok(MountOption::Ignored) | Err(InvalidOption::Unknown(_) | InvalidOption::Refused { .. })
            )
        };
        // The name of each option is one of the words in the parser's source.
        let words = include_str!("options.rs").split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let known: BTreeSet<&str> = words.filter(|word| is_known(word) || is_known(&format!("{word}="))).collect();
        let list = syntax_list();
        let listed: BTreeSet<&str> = list.split(", ").filter_map(|syntax| syntax.split('=').next()).collect();
        assert_eq!(listed, known);
    }

    #[test]
    fn stated_defaults_change_nothing() {
        let effect = |options: &[MountOption]| {
            let (mut client, mut mount) = (ClientOptions::new(Vec::new(), "test"), MountOptions::default());
            for option in options {
                option.apply(&mut client, &mut mount);
            }
            (client.cache_bytes, client.write_memory_bytes, mount.files.killed_writer, MountOption::features(options))
        };
        for name in ["cache_size=", "write_memory=", "on_killed_writer=", "locks=", "hardlinks="] {
            let (_, description) = OPTIONS.iter().find(|(syntax, _)| syntax.starts_with(name)).unwrap();
            let (_, default) = description.trim_end_matches(']').split_once("[default: ").unwrap();
            assert_eq!(effect(&[format!("{name}{default}").parse().unwrap()]), effect(&[]), "{name}");
        }
    }

    #[test]
    fn help_shows_the_table_without_wrapping_it() {
        let mut mount = Arguments::command().find_subcommand("mount").unwrap().clone().term_width(MANUAL_COLUMNS);
        for help in [mount.render_help(), mount.render_long_help()] {
            assert!(help.to_string().contains(&table()), "{help}");
        }
    }
}
