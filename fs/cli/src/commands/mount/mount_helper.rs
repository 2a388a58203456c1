use std::ffi::{OsStr, OsString};
use std::path::Path;

/// Mount sources that specify no masters. The masters are then resolved as for any other command.
const PLACEHOLDER_SOURCES: &[&str] = &["", "none", "cairn"];

/// Translates an invocation by mount(8) into a `cairn mount --daemon` command line. Returns other command lines
/// unchanged.
///
/// For an fstab entry or `mount -t fuse.cairn`, `mount.fuse` runs `cairn [MASTERS] PATH -o OPTIONS` and waits for that
/// process to exit. Such a mount connects later by default, because nothing would repeat it after a failure at boot.
pub(crate) fn translate_mount_arguments(given: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let given: Vec<OsString> = given.into_iter().collect();
    let (program, source, path, options) = match given.as_slice() {
        [program, path, flag, options] if is_mount(path, flag) => (program, OsStr::new(""), path, options),
        [program, source, path, flag, options] if source != "mount" && is_mount(path, flag) => {
            (program, source.as_os_str(), path, options)
        }
        _ => return given,
    };
    let mut line = vec![program.clone()];
    line.extend(["mount", "--daemon", "-o", "connect=later", "-o"].map(OsString::from));
    line.extend([options, path].map(OsString::clone));
    let names_masters = !PLACEHOLDER_SOURCES.iter().any(|none| source == *none);
    if names_masters {
        line.extend([OsStr::new("--masters"), source].map(OsStr::to_owned));
    }
    let shown = if source.is_empty() { OsStr::new("cairn") } else { source };
    line.extend([OsStr::new("--source"), shown].map(OsStr::to_owned));
    line
}

fn is_mount(path: &OsStr, flag: &OsStr) -> bool {
    flag == "-o" && Path::new(path).is_absolute()
}

#[cfg(test)]
mod tests {
    use super::translate_mount_arguments;
    use std::ffi::OsString;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn mount_helper_arguments_start_a_background_mount() {
        for (given, expected) in [
            (
                "cairn a:1,b:2 /m -o ro,dev,suid",
                "cairn mount --daemon -o connect=later -o ro,dev,suid /m --masters a:1,b:2 --source a:1,b:2",
            ),
            ("cairn none /m -o rw", "cairn mount --daemon -o connect=later -o rw /m --source none"),
            ("cairn /m -o rw", "cairn mount --daemon -o connect=later -o rw /m --source cairn"),
        ] {
            assert_eq!(translate_mount_arguments(words(given)), words(expected));
        }
    }

    #[test]
    fn ordinary_command_lines_are_unchanged() {
        for line in
            ["cairn", "cairn mount /m -o ro", "cairn mount /m --daemon -o ro", "cairn put /f key", "cairn mount -o ro"]
        {
            assert_eq!(translate_mount_arguments(words(line)), words(line));
        }
    }
}
