//! Lets the commands of the history work through the mount of their path, for users who have no access key.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_client::Client;
use cairn_mount::fuse::MountRelay;
use cairn_report::Failure;
use nix::unistd::{AccessFlags, eaccess, geteuid};

use super::{ClusterArguments, access_key_text};
use crate::mount_description::{MountDescription, MountOwner};

/// The way in which a command reaches the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Route {
    #[default]
    Direct,
    /// The command's path decides.
    Undecided,
    /// Through the mount of this directory, which limits the command to its keys.
    Mount(PathBuf),
}

/// The access of this user to a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Access {
    may_list: bool,
    is_owner: bool,
}

impl ClusterArguments {
    /// Lets a path select its mount as the route. Only for a command whose calls a mount passes on.
    pub(crate) fn allow_route_through_mount(&mut self) {
        self.route = Route::Undecided;
    }

    /// Returns true if the command now works through `mount`, which is at `root` and contains `path`. The user who runs
    /// the mount, and users with an access key of their own, connect directly.
    pub(crate) fn route_through(
        &mut self,
        mount: &MountDescription,
        root: &Path,
        path: &Path,
    ) -> Result<bool, Failure> {
        let is_direct = match mount.owner {
            MountOwner::ThisUser => true,
            MountOwner::Trusted => self.has_own_access_key(mount),
            MountOwner::Other => false,
        };
        if self.route != Route::Undecided || !mount.relays || is_direct || !root.is_dir() {
            return Ok(false);
        }
        let chain = path.ancestors().take_while(|above| above.starts_with(root)).map(|above| (above, access_to(above)));
        let directory = widest_listable(chain).ok_or_else(|| {
            Failure::usage(format!("you may list no directory of {}; name a path in one of yours", path.display()))
        })?;
        self.route = Route::Mount(directory.to_owned());
        Ok(true)
    }

    /// Connects through the mount, if that is the route.
    pub(super) async fn connect_through_mount(&self, purpose: &str) -> Result<Option<Client>, Failure> {
        let Route::Mount(directory) = &self.route else { return Ok(None) };
        let relay = MountRelay::connect(directory)
            .map_err(|source| Failure::System { action: "connect through the mount", source })?;
        Ok(Some(Client::through(Arc::new(relay), purpose).await?))
    }

    /// Returns whether the user names an access key, or owns the configured one. One that the host's users share would
    /// show them each other's files.
    fn has_own_access_key(&self, mount: &MountDescription) -> bool {
        let configured =
            self.resolve_config().ok().filter(|it| it.masters.iter().any(|one| mount.masters.contains(one)));
        let owner = configured.and_then(|found| Some(found.access_key?.metadata().ok()?.uid()));
        self.access_key.is_some() || access_key_text().is_some() || owner == Some(geteuid().as_raw())
    }
}

fn access_to(path: &Path) -> Access {
    let directory = path.symlink_metadata().ok().filter(std::fs::Metadata::is_dir);
    Access {
        may_list: directory.is_some() && eaccess(path, AccessFlags::R_OK | AccessFlags::X_OK).is_ok(),
        is_owner: directory.is_some_and(|found| found.uid() == geteuid().as_raw()),
    }
}

/// Returns the outermost directory from which the mount lists the innermost one that the user may list. `chain` has a
/// path and the directories above it.
fn widest_listable<T>(chain: impl Iterator<Item = (T, Access)>) -> Option<T> {
    let mut chain = chain.skip_while(|(_, access)| !access.may_list);
    let (mut widest, mut below) = chain.next()?;
    for (directory, access) in chain {
        if access.may_list {
            widest = directory;
        } else if !below.is_owner {
            break;
        }
        below = access;
    }
    Some(widest)
}

#[test]
fn scope_ends_below_a_directory_that_hides_the_path() {
    // From the path to the root: r may be listed, o is also owned, and - is neither.
    let widest = |chain: &str| {
        widest_listable(chain.chars().map(|kind| Access { may_list: kind != '-', is_owner: kind == 'o' }).enumerate())
    };
    assert_eq!(
        ["rrr", "--rr", "ro-r", "rr-r", "o--r", "--"].map(widest),
        [Some(2), Some(3), Some(3), Some(1), Some(0), None]
    );
}
