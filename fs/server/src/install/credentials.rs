//! Installs the service's credentials: those of a directory, of an invitation, or of a new authority.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use cairn_daemon::CredentialsDirectory;
use cairn_disk::{if_exists, parent_of};
use cairn_proto::security::{AuthorityCertificate, CredentialsFile, write_secret};
use cairn_proto::wire::InvitationBundle;
use cairn_report::Failure;
use nix::unistd::User;
use tempfile::TempDir;

use super::files::{Readers, create_public_dir, write};
use crate::config::{SECURITY_DIR, ServerConfig};

const STAGING_DIR: &str = ".security.new";

/// Credentials that exist nowhere else. They stay in a temporary directory until all checks have passed.
pub(super) struct NewCredentials(TempDir);

impl NewCredentials {
    /// Writes the credentials of an invitation, or else creates an authority. Points `config` at them.
    pub(super) fn stage(invited: Option<&InvitationBundle>, config: &mut ServerConfig) -> Result<Self, Failure> {
        let parent = parent_of(Path::new(SECURITY_DIR));
        create_public_dir(parent)?;
        // The name is fixed, so that the next attempt removes what a killed one has left.
        let path = parent.join(STAGING_DIR);
        if_exists(fs::remove_dir_all(&path)).map_err(Failure::file("remove", &path))?;
        let staged = tempfile::Builder::new().prefix(STAGING_DIR).rand_bytes(0).tempdir_in(parent);
        let staged = Self(staged.map_err(Failure::file("create", &path))?);
        let files = CredentialsDirectory::at(staged.0.path());
        match invited {
            Some(InvitationBundle { client, master, node }) => {
                for (path, text) in [(files.administrator(), client), (files.master(), master), (files.node(), node)] {
                    write_secret(&path, text).map_err(Failure::file("write", &path))?;
                }
            }
            None => files.create()?,
        }
        config.security = Some(staged.0.path().to_owned());
        Ok(staged)
    }
}

/// Copies the credentials that the host needs, and points `config` at the copies. Copies an authority only if it
/// `is_new`, and so has no other place.
pub(super) fn install(config: &mut ServerConfig, is_new: bool, user: &User) -> Result<(), Failure> {
    let Some(source) = config.security.as_ref().map(CredentialsDirectory::at) else { return Ok(()) };
    let target = CredentialsDirectory::at(SECURITY_DIR);
    let copy =
        |from: &Path, to: &Path, readers| write(to, &fs::read(from).map_err(Failure::file("read", from))?, readers);
    create_public_dir(Path::new(SECURITY_DIR))?;
    retire_former(&target, &trusted_ids(&source.master())?)?;
    if is_new && source.authority().exists() {
        copy(&source.authority(), &target.authority(), Readers::Nobody)?;
    }
    copy(&source.master(), &target.master(), Readers::Service(user))?;
    copy(&source.node(), &target.node(), Readers::Service(user))?;
    let (from, to) = (source.administrator(), target.administrator());
    let is_needed = config.s3 && !config.gateway.contains_key("access_key");
    let is_shared = |file: fs::Metadata| file.gid() == user.gid.as_raw() && file.mode() & 0o040 != 0;
    if is_new {
        copy(&from, &to, Readers::Group(user))?;
    } else if is_needed && !(from == to && fs::metadata(&to).is_ok_and(is_shared)) {
        copy(&from, &to, Readers::Service(user))?;
    }
    config.security = Some(SECURITY_DIR.into());
    Ok(())
}

fn trusted_ids(file: &Path) -> Result<Vec<String>, Failure> {
    Ok(CredentialsFile::read(file)?.authorities().iter().map(AuthorityCertificate::id).collect())
}

/// Renames the files of an authority that the daemons will not trust, so that commands no longer find them.
fn retire_former(installed: &CredentialsDirectory, trusted: &[String]) -> Result<(), Failure> {
    let authority = AuthorityCertificate::read(&installed.authority()).map(|certificate| vec![certificate.id()]);
    let administrator = trusted_ids(&installed.administrator());
    // A file that is missing or unreadable misleads no command.
    for (file, ids) in [(installed.authority(), authority.ok()), (installed.administrator(), administrator.ok())] {
        if let Some(id) = ids.filter(|ids| ids.iter().all(|id| !trusted.contains(id))).and_then(|mut ids| ids.pop()) {
            if_exists(fs::rename(&file, file.with_added_extension(id))).map_err(Failure::file("rename", &file))?;
        }
    }
    Ok(())
}
