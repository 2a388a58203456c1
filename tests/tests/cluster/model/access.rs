//! Checks that a flat mount, and the mount of one directory, let another user read exactly what the modes allow.

use std::path::Path;
use std::process::Command;

use cairn_tests::{COMMAND_DEADLINE, CommandOutput};
use nix::unistd::geteuid;

use super::state::{Model, within};
use super::step::{is_directory, parents};
use super::subject::Subject;

/// A user and a group that own no file.
const OTHER_USER: u32 = 4444;

pub(super) fn check_other_views(subject: &Subject, model: &Model) {
    // Only root can act as another user.
    if !geteuid().is_root() {
        return;
    }
    let flat = subject.cluster.mount_with("flat", &["-o", "allow_other"]);
    check(flat.path(), model, "", |name| name.replace('/', "%2F"));
    if let Some(prefix) = model.files.keys().filter_map(|key| parents(key).last()).max_by_key(|prefix| prefix.len()) {
        let part = subject.cluster.mount_with("part", &["--prefix", prefix, "-o", "directories,allow_other"]);
        check(part.path(), model, prefix, str::to_owned);
    }
}

fn check(root: &Path, model: &Model, prefix: &str, name_of: fn(&str) -> String) {
    let files = within(&model.files, prefix).into_iter().filter(|(key, file)| !is_directory(key) && !file.is_link);
    let (mut names, mut expected) = (Vec::new(), Vec::new());
    for (key, file) in files {
        let name = name_of(&key[prefix.len()..]);
        let is_reachable = parents(&key).filter_map(|parent| model.files.get(parent)).all(|it| it.mode & 0o001 != 0);
        expected.extend((is_reachable && file.mode & 0o004 != 0).then(|| name.clone()));
        names.push(name);
    }
    // The user may be unable to reach the mount point, so the process changes its directory first.
    let mut reader = Command::new("setpriv");
    reader.args([format!("--reuid={OTHER_USER}"), format!("--regid={OTHER_USER}")]).arg("--clear-groups");
    reader.args(["sh", "-c", r#"for name; do if true <"$name"; then echo "$name"; fi; done"#, "sh"]);
    let output = CommandOutput::run(reader.args(names).current_dir(root), COMMAND_DEADLINE).expect_success().text();
    assert_eq!(output.lines().collect::<Vec<_>>(), expected, "the files that another user reads below {prefix:?}");
}
