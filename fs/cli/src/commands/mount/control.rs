use std::collections::BTreeSet;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener as BlockingListener, UnixStream as BlockingStream};
use std::path::Path;
use std::time::Duration;

use futures_util::future::try_join_all;
use nix::unistd::geteuid;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::select;
use tokio::time::timeout;

use crate::mount_description::{DescriptionSocket, MountDescription};

/// The unmount request, which is the only request on the control socket.
const UMOUNT_REQUEST: &str = "umount";
/// Message from a process that waits to claim the mount point. It is not a request, so the mount closes the connection.
const WAITING_MESSAGE: &str = "waiting";
/// Timeout for a previous mount to release its control socket.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of a line on the control socket. An outcome can list about 3,000 lost files.
const LINE_LIMIT_BYTES: u64 = 16 << 20;
/// The list of Unix sockets, in which abstract names begin with `@`.
const SOCKET_TABLE: &str = "/proc/net/unix";

/// The socket on which a mount accepts unmount requests from its owner or root. It is an abstract Unix socket, so its
/// name is released when the process exits.
#[derive(Debug)]
pub(crate) struct ControlSocket {
    /// Dropped first, so that the next mount that claims the mount point can bind it.
    description: Option<DescriptionSocket>,
    listener: UnixListener,
}

/// An accepted unmount request whose sender waits for the outcome.
#[derive(Debug)]
pub(crate) struct UmountRequest {
    stream: UnixStream,
}

/// The result of an unmount.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct UmountOutcome {
    /// Number of files that were still open for writing and were committed with their current contents.
    pub(crate) committed: usize,
    /// One message for each file that was not committed.
    pub(crate) failures: Vec<String>,
    /// Whether the process keeps serving open files, working directories or bind mounts.
    #[serde(default)]
    pub(crate) is_in_use: bool,
}

impl ControlSocket {
    /// Binds the control socket for a mount point. Fails with `AddrInUse` if another process has bound it.
    pub(crate) fn bind(mount_point: &Path) -> io::Result<Self> {
        Self::bind_at(&address(mount_point)?)
    }

    /// Binds this process's socket for forced unmounts, which it keeps after it has released the mount point.
    pub(super) fn bind_for_force(mount_point: &Path) -> io::Result<Self> {
        Self::bind_at(&SocketAddr::from_abstract_name(format!("{}{}", force_prefix(mount_point)?, std::process::id()))?)
    }

    fn bind_at(address: &SocketAddr) -> io::Result<Self> {
        let listener = BlockingListener::bind_addr(address)?;
        listener.set_nonblocking(true)?;
        Ok(Self { description: None, listener: UnixListener::from_std(listener)? })
    }

    /// Publishes `description` while this socket waits for an unmount request.
    pub(super) fn describe(&mut self, mount_point: &Path, description: &MountDescription) -> io::Result<()> {
        self.description = Some(DescriptionSocket::bind(mount_point, description)?);
        Ok(())
    }

    /// Waits for an authorized unmount request. Returns `None` if a peer connects and the file system is no longer
    /// mounted.
    pub(crate) async fn accept_umount_request(&self, is_there: impl Fn() -> bool) -> io::Result<Option<UmountRequest>> {
        loop {
            let (stream, _) = match &self.description {
                Some(description) => select! {
                    accepted = self.listener.accept() => accepted?,
                    never = description.serve() => match never {},
                },
                None => self.listener.accept().await?,
            };
            if !is_there() {
                return Ok(None);
            }
            if let Some(request) = UmountRequest::read(stream).await {
                return Ok(Some(request));
            }
        }
    }
}

impl UmountRequest {
    /// Reads an unmount request. Returns `None` if the peer is neither the owner nor root, sends anything else, or
    /// disconnects.
    async fn read(stream: UnixStream) -> Option<Self> {
        let sender = stream.peer_cred().ok()?.uid();
        if sender != 0 && sender != geteuid().as_raw() {
            return None;
        }
        let mut lines = BufReader::new(stream);
        let line = read_line(&mut lines).await.ok()?;
        (line == UMOUNT_REQUEST).then(|| Self { stream: lines.into_inner() })
    }

    /// Sends the outcome to the requester. Fails if the requester has disconnected, which does not affect the unmount.
    pub(crate) async fn respond(mut self, outcome: &UmountOutcome) -> io::Result<()> {
        let text = serde_json::to_string(outcome).expect("the outcome is serializable as JSON");
        self.stream.write_all(format!("{text}\n").as_bytes()).await
    }
}

/// Sends an unmount request to the mount's process and waits for the outcome. Returns `None` if no process is
/// listening.
pub(crate) async fn request_umount(mount_point: &Path) -> io::Result<Option<UmountOutcome>> {
    request_at(address(mount_point)?).await
}

/// Forces every process of the mount point to end, even if its mount is already detached, and combines their outcomes.
/// Returns `None` if there is no such process.
pub(super) async fn force_umount(mount_point: &Path) -> io::Result<Option<UmountOutcome>> {
    let (prefix, table) = (force_prefix(mount_point)?, std::fs::read(SOCKET_TABLE)?);
    let table = String::from_utf8_lossy(&table);
    let names = table.lines().filter_map(|line| Some(line.split_once(" @")?.1));
    let names: BTreeSet<&str> = names.filter(|name| name.starts_with(&prefix)).collect();
    let requests = names.into_iter().map(async |name| request_at(SocketAddr::from_abstract_name(name)?).await);
    Ok(try_join_all(requests).await?.into_iter().flatten().reduce(|mut all, outcome| {
        all.committed += outcome.committed;
        all.failures.extend(outcome.failures);
        all
    }))
}

async fn request_at(address: SocketAddr) -> io::Result<Option<UmountOutcome>> {
    let stream = match BlockingStream::connect_addr(&address) {
        Ok(stream) => stream,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(None),
        Err(error) => return Err(error),
    };
    stream.set_nonblocking(true)?;
    let mut stream = BufReader::new(UnixStream::from_std(stream)?);
    stream.get_mut().write_all(format!("{UMOUNT_REQUEST}\n").as_bytes()).await?;
    let line = read_line(&mut stream).await?;
    serde_json::from_str(&line).map(Some).map_err(io::Error::other)
}

/// Returns the id of the process that has bound the control socket of a mount point, if it is visible.
pub(super) fn owner(mount_point: &Path) -> io::Result<Option<i32>> {
    let stream = BlockingStream::connect_addr(&address(mount_point)?)?;
    stream.set_nonblocking(true)?;
    Ok(UnixStream::from_std(stream)?.peer_cred()?.pid())
}

/// Waits until the previous mount's process closes the connection, for at most [`RELEASE_TIMEOUT`]. The process then
/// has either released the control socket or is keeping it.
pub(crate) async fn wait_for_release(mount_point: &Path) {
    let gone = async {
        let stream = BlockingStream::connect_addr(&address(mount_point)?)?;
        stream.set_nonblocking(true)?;
        let mut stream = UnixStream::from_std(stream)?;
        stream.write_all(format!("{WAITING_MESSAGE}\n").as_bytes()).await?;
        stream.read_u8().await
    };
    // The peer never responds. However the wait ends, the caller tries to bind again.
    if let Ok(Err(end)) = timeout(RELEASE_TIMEOUT, gone).await {
        tracing::debug!(%end, "the previous mount's process closed the control connection");
    }
}

async fn read_line(lines: &mut BufReader<UnixStream>) -> io::Result<String> {
    let mut line = String::new();
    lines.take(LINE_LIMIT_BYTES).read_line(&mut line).await?;
    match line.strip_suffix('\n') {
        Some(line) => Ok(line.to_owned()),
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Returns the control socket's abstract address. The mount point is hashed, because it may exceed the address length
/// limit.
fn address(mount_point: &Path) -> io::Result<SocketAddr> {
    let digest = blake3::hash(mount_point.as_os_str().as_encoded_bytes());
    SocketAddr::from_abstract_name(format!("cairn/mount/{}", digest.to_hex()))
}

/// Returns the start of the names of a mount point's sockets for forced unmounts. It includes the mount namespace,
/// because containers can share abstract sockets, and the mount table cannot confirm the owner of a detached mount.
fn force_prefix(mount_point: &Path) -> io::Result<String> {
    let mut identity = std::fs::read_link("/proc/self/ns/mnt")?.into_os_string();
    identity.push(mount_point);
    Ok(format!("cairn/force/{}/", blake3::hash(identity.as_encoded_bytes()).to_hex()))
}

#[cfg(test)]
mod tests {
    use super::{ControlSocket, UmountOutcome, address, request_umount, wait_for_release};
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::path::{Path, PathBuf};

    /// Returns a path that no other test or process uses.
    fn mount_point(name: &str) -> PathBuf {
        Path::new("/test").join(std::process::id().to_string()).join(name)
    }

    #[tokio::test]
    async fn umount_request_gets_the_outcome() {
        let path = mount_point("asked");
        let socket = ControlSocket::bind(&path).unwrap();
        let outcome = UmountOutcome { committed: 2, failures: vec!["a: full".to_owned()], ..UmountOutcome::default() };
        let response =
            async { socket.accept_umount_request(|| true).await.unwrap().unwrap().respond(&outcome).await.unwrap() };
        let (response, ()) = tokio::join!(request_umount(&path), response);
        assert_eq!(response.unwrap(), Some(outcome));
    }

    #[tokio::test]
    async fn invalid_or_broken_requests_are_ignored() {
        let path = mount_point("garbage");
        let socket = ControlSocket::bind(&path).unwrap();
        drop(UnixStream::connect_addr(&address(&path).unwrap()).unwrap());
        UnixStream::connect_addr(&address(&path).unwrap()).unwrap().write_all(b"\xff\xfe\n").unwrap();
        let outcome = UmountOutcome::default();
        let response =
            async { socket.accept_umount_request(|| true).await.unwrap().unwrap().respond(&outcome).await.unwrap() };
        let (response, ()) = tokio::join!(request_umount(&path), response);
        assert_eq!(response.unwrap(), Some(outcome));
    }

    #[tokio::test]
    async fn umount_request_without_a_mount_returns_none() {
        assert_eq!(request_umount(&mount_point("gone")).await.unwrap(), None);
    }

    #[tokio::test]
    async fn control_socket_is_exclusive_for_a_mount_point() {
        let path = mount_point("twice");
        let _first = ControlSocket::bind(&path).unwrap();
        assert!(ControlSocket::bind(&path).is_err());
    }

    #[tokio::test]
    async fn unmounted_mount_releases_control_socket() {
        let path = mount_point("wanted");
        let socket = ControlSocket::bind(&path).unwrap();
        let yields = async move { assert!(socket.accept_umount_request(|| false).await.unwrap().is_none()) };
        tokio::join!(wait_for_release(&path), yields);
        ControlSocket::bind(&path).unwrap();
    }

    #[tokio::test]
    async fn mount_that_dies_during_umount_is_a_failure() {
        let path = mount_point("dies");
        let socket = ControlSocket::bind(&path).unwrap();
        let die = async { drop(socket.accept_umount_request(|| true).await.unwrap().unwrap()) };
        let (response, ()) = tokio::join!(request_umount(&path), die);
        assert!(response.is_err());
    }
}
