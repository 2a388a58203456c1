//! The mounts of an invited person.

use std::io::ErrorKind;
use std::path::Path;

use cairn_report::Failure;
use nix::unistd::{getgid, getuid};

use super::mount_point::{is_mounted, mount_point};
use super::options::MountOption;
use crate::connection::invitation_section::InvitedMount;
use crate::connection::joined::PersonalToken;
use crate::output::console;

/// Accepts the token `value` for the mount point `path`, which is created if it is missing.
pub(super) async fn join(value: &str, path: &Path) -> Result<(), Failure> {
    let token = PersonalToken::parse(value)?;
    if path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        std::fs::create_dir_all(path).map_err(Failure::file("create", path))?;
    }
    let path = mount_point(path)?;
    // The inviter has chosen the name, without knowing the person's files.
    if !is_mounted(&path)? && path.read_dir().map_err(Failure::file("list", &path))?.next().is_some() {
        let why = format!("a mount would hide the files in {}; name another directory", path.display());
        return Err(Failure::usage(why));
    }
    let file = token.accept(&path).await?;
    console::message(format_args!("joined; later commands and mounts find the access key through {}", file.display()));
    Ok(())
}

/// Returns the options that precede the `given` ones. `prefix` is the value of `--prefix`.
pub(super) fn default_options(invited: &InvitedMount, prefix: Option<&str>, given: &[MountOption]) -> Vec<MountOption> {
    let prefix = prefix.unwrap_or(&invited.prefix);
    let named =
        given.iter().rev().find_map(|it| if let MountOption::Prefix(named) = it { Some(&**named) } else { None });
    let mut options = vec![MountOption::Directories, MountOption::Prefix(prefix.to_owned())];
    if invited.writable.iter().any(|writable| named.unwrap_or(prefix).starts_with(writable)) {
        let (uid, gid) = (getuid().as_raw(), getgid().as_raw());
        options.extend([MountOption::Uid(uid), MountOption::Gid(gid), MountOption::InheritOwner]);
    }
    options
}

#[test]
fn only_a_writable_prefix_is_shown_as_the_users_own() {
    let invited = InvitedMount { mount_point: "/m".into(), prefix: "a/b/".into(), writable: vec!["a/b/".into()] };
    let is_own = |prefix, given: &[_]| default_options(&invited, prefix, given).contains(&MountOption::InheritOwner);
    assert_eq!([None, Some("a/b/c/"), Some("a/")].map(|prefix| is_own(prefix, &[])), [true, true, false]);
    assert!(!is_own(None, &[MountOption::Prefix("a/".into())]));
}
