//! Lets a command find the cluster and the prefix that a mount shows.

use std::convert::Infallible;
use std::io::{self, Read};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener as BlockingListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_mount::fuse::{MountEntry, mounted_at, read_description};
use cairn_proto::transport::AcceptRetry;
use nix::sys::socket::{getsockopt, sockopt};
use nix::unistd::geteuid;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;
use tokio::time::timeout;

/// Timeout for sending or receiving a description.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a description.
const LIMIT_BYTES: u64 = 64 << 10;

/// The settings that a mount sends to every local process that connects. They include no secret.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct MountDescription {
    pub(crate) masters: Vec<String>,
    /// The absolute path of the access key file.
    pub(crate) access_key: Option<PathBuf>,
    pub(crate) prefix: String,
    pub(crate) directories: bool,
    /// Whether the mount shows a past state.
    #[serde(default)]
    pub(crate) is_past: bool,
    /// The id that the cluster at `masters` must have. In another network namespace, they may lead to another one.
    pub(crate) cluster: Option<String>,
    /// Whether the mount passes on the calls of its users' commands. One of 0.7.0 does not.
    #[serde(default)]
    pub(crate) relays: bool,
    #[serde(skip)]
    pub(crate) owner: MountOwner,
}

/// The user who runs a mount, as the process that reads its description sees them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum MountOwner {
    /// The same user, on the same host and outside a container.
    #[default]
    ThisUser,
    /// Root, or the same user outside this container.
    Trusted,
    /// A user who could name any masters, so no command may connect to those.
    Other,
}

/// The abstract Unix socket on which a mount sends its description.
#[derive(Debug)]
pub(crate) struct DescriptionSocket {
    listener: UnixListener,
    json: Vec<u8>,
}

impl DescriptionSocket {
    pub(crate) fn bind(mount_point: &Path, description: &MountDescription) -> io::Result<Self> {
        let listener = BlockingListener::bind_addr(&address(mount_point)?)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener: UnixListener::from_std(listener)?, json: serde_json::to_vec(description)? })
    }

    /// Sends the description to each peer, and reads nothing.
    pub(crate) async fn serve(&self) -> Infallible {
        let mut retry = AcceptRetry::new("mount description");
        loop {
            let (mut peer, _) = retry.accept(|| self.listener.accept()).await;
            // A failure concerns only the peer, which notices it.
            drop(timeout(TIMEOUT, peer.write_all(&self.json)).await);
        }
    }
}

impl MountDescription {
    /// Like [`Self::of`], for the mount that contains the canonical `path`, if there is one and it is trusted.
    pub(crate) fn containing(path: &Path) -> Option<Self> {
        Self::of(&path.ancestors().find_map(|root| mounted_at(root).ok()?).filter(MountEntry::is_cairn)?)
            .filter(|description| description.owner != MountOwner::Other)
    }

    /// Describes a mount or a bind mount. Returns `None` if it does not respond.
    pub(crate) fn of(mount: &MountEntry) -> Option<Self> {
        // The socket is named after the mount point that the mount was started with.
        let description = mount.whole_mount_points().ok()?.iter().find_map(|original| Self::request(original));
        description.or_else(|| Self::of_volume(mount))
    }

    /// Asks the file system itself. A container sees neither the mount's socket nor its access key.
    fn of_volume(mount: &MountEntry) -> Option<Self> {
        let is_trusted = mount.owner().is_some_and(|owner| [0, geteuid().as_raw()].contains(&owner));
        let owner = if is_trusted { MountOwner::Trusted } else { MountOwner::Other };
        let description: Self = serde_json::from_slice(&read_description(mount.path()).ok()?).ok()?;
        Some(Self { access_key: None, owner, ..description })
    }

    fn request(mount_point: &Path) -> Option<Self> {
        let stream = UnixStream::connect_addr(&address(mount_point).ok()?).ok()?;
        let owner = getsockopt(&stream, sockopt::PeerCredentials).ok()?.uid();
        let is_own = owner == geteuid().as_raw();
        if !is_own && owner != 0 {
            return None;
        }
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        let mut description: Self = serde_json::from_reader(stream.take(LIMIT_BYTES)).ok()?;
        description.access_key.take_if(|_| !is_own);
        let owner = if is_own { MountOwner::ThisUser } else { MountOwner::Trusted };
        // The socket is in the mount's network namespace.
        Some(Self { cluster: None, owner, ..description })
    }
}

fn address(mount_point: &Path) -> io::Result<SocketAddr> {
    let digest = blake3::hash(mount_point.as_os_str().as_encoded_bytes());
    SocketAddr::from_abstract_name(format!("cairn/description/{}", digest.to_hex()))
}
