//! Privilege drop that lets root run a command on a daemon's directory without leaving files that the daemon's user
//! cannot open.

use std::ffi::CString;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use cairn_report::{Failure, Reporter};
use nix::errno::Errno;
use nix::unistd::{
    AccessFlags, Gid, Uid, User, access, getgroups, getresgid, getresuid, initgroups, setgroups, setresgid, setresuid,
};

/// Name of the identity file that masters and nodes write into their data directory.
const IDENTITY_FILE: &str = "identity.toml";

/// Permanently switches a root process to the user who owns the daemon's data in `dir`: the owner of the identity file,
/// or else of the nearest existing directory.
///
/// Does nothing if the process is not root. Also does nothing if the owner is root or cannot write to the path, because
/// the daemon then cannot be running as a separate owner.
pub fn become_directory_owner(dir: &Path, reporter: &dyn Reporter) -> Result<(), Failure> {
    if !Uid::effective().is_root() {
        return Ok(());
    }
    let identity = std::path::absolute(dir.join(IDENTITY_FILE)).map_err(Failure::file("resolve", dir))?;
    let Some(path) = identity.ancestors().find(|path| path.exists()) else { return Ok(()) };
    let metadata = path.metadata().map_err(Failure::file("read", path))?;
    let uid = Uid::from_raw(metadata.uid());
    if uid.is_root() {
        return Ok(());
    }
    let failed =
        |errno: Errno| Failure::System { action: "switch to the owner of the data directory", source: errno.into() };
    // A container may have no user database; fall back to the file's uid and gid.
    let user = User::from_uid(uid).unwrap_or_default();
    let gid = user.as_ref().map_or(Gid::from_raw(metadata.gid()), |user| user.gid);
    let name = user.map(|user| user.name);
    if switch_if_writable(path, uid, gid, name.as_deref()).map_err(failed)? {
        let name = name.unwrap_or_else(|| uid.to_string());
        reporter.note(&format_args!("running as user {name}, who owns {}", path.display()));
    }
    Ok(())
}

/// Switches to the user and returns true if that user may write to `path`. Otherwise restores the previous ids.
fn switch_if_writable(path: &Path, uid: Uid, gid: Gid, name: Option<&str>) -> Result<bool, Errno> {
    let (uids, gids, groups) = (getresuid()?, getresgid()?, getgroups()?);
    match name {
        Some(name) => initgroups(&CString::new(name).map_err(|_| Errno::EINVAL)?, gid)?,
        None => setgroups(&[gid])?,
    }
    setresgid(gid, gid, gid)?;
    // Keep root as the saved uid until the access check passes, so that the switch can be undone.
    setresuid(uid, uid, uids.effective)?;
    if access(path, AccessFlags::W_OK).is_ok() {
        return setresuid(uid, uid, uid).map(|()| true);
    }
    setresuid(uid, uids.effective, uids.effective)?;
    setresuid(uids.real, uids.effective, uids.saved)?;
    setresgid(gids.real, gids.effective, gids.saved)?;
    setgroups(&groups).map(|()| false)
}
