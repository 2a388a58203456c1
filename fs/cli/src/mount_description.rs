//! Lets a command find the cluster and the key of a path inside a mount.

use std::convert::Infallible;
use std::io::{self, Read};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener as BlockingListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_mount::fuse::{MountEntry, mounted_at, read_description};
use cairn_mount::tree_names;
use cairn_proto::records::DELIMITER;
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
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MountDescription {
    pub(crate) masters: Vec<String>,
    /// The absolute path of the access key file.
    pub(crate) access_key: Option<PathBuf>,
    pub(crate) prefix: String,
    pub(crate) directories: bool,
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
    /// Returns the mount that contains the canonical `path`, and the path within its file system, also through a bind
    /// mount. Returns `None` outside a mount, and if the mount does not respond or belongs to neither this user nor
    /// root.
    pub(crate) fn containing(path: &Path) -> Option<(Self, PathBuf)> {
        let root = mount_point_of(path)?;
        let mount = mounted_at(root).ok()??;
        // The socket is named after the mount point that the mount was started with.
        let description = mount.whole_mount_points().ok()?.iter().find_map(|original| Self::request(original));
        let description = description.or_else(|| Self::of_volume(&mount, root))?;
        Some((description, mount.bound_directory().join(path.strip_prefix(root).ok()?)))
    }

    /// Asks the file system itself. A container sees neither the mount's socket nor its access key.
    fn of_volume(mount: &MountEntry, root: &Path) -> Option<Self> {
        mount.owner().filter(|owner| [0, geteuid().as_raw()].contains(owner))?;
        let description: Self = serde_json::from_slice(&read_description(root).ok()?).ok()?;
        Some(Self { access_key: None, ..description })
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
        Some(description)
    }
}

/// Returns the mount point above the canonical `path`, if that is on a Cairn mount or on a bind mount of one.
pub(crate) fn mount_point_of(path: &Path) -> Option<&Path> {
    let (root, mount) = path.ancestors().find_map(|root| Some((root, mounted_at(root).ok()??)))?;
    mount.is_cairn().then_some(root)
}

/// Returns the key of the local path `text`, if that is inside a mount. The path need not exist.
pub(crate) fn key_of_path(text: &str) -> Option<String> {
    locate(text).map(|(_, key)| key)
}

/// Like [`key_of_path`], with the mount.
pub(crate) fn locate(text: &str) -> Option<(MountDescription, String)> {
    let path = std::path::absolute(text).ok()?;
    // A symbolic link at the end has a key of its own.
    let real = path
        .ancestors()
        .skip(usize::from(path.is_symlink()))
        .find_map(|existing| Some(existing.canonicalize().ok()?.join(path.strip_prefix(existing).ok()?)))?;
    // With a final slash, a mount point would have another socket address.
    let (mount, rest) = MountDescription::containing(real.components().as_path())?;
    let parts = rest.iter().map(|name| match name.to_str()? {
        name if mount.directories => tree_names::parse(name).filter(|name| !name.is_shortened).map(|name| name.text),
        name => Some(name),
    });
    let mut parts: Vec<&str> = parts.collect::<Option<_>>()?;
    parts.extend(text.ends_with(DELIMITER).then_some(""));
    let key = format!("{}{}", mount.prefix, parts.join("/"));
    Some((mount, key))
}

fn address(mount_point: &Path) -> io::Result<SocketAddr> {
    let digest = blake3::hash(mount_point.as_os_str().as_encoded_bytes());
    SocketAddr::from_abstract_name(format!("cairn/description/{}", digest.to_hex()))
}
