//! The system calls with which a command reaches a mount. Unlike a socket, they work in a container, and the kernel
//! names the user and the directory of each.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_client::relay::Relay;
use cairn_proto::wire::RelayPiece;
use futures_util::future::BoxFuture;
use nix::errno::Errno;
use nix::libc;
use prost::Message;
use tokio::sync::Semaphore;

/// The size of the buffer of one `ioctl`. The size field of a request code has 13 bits on some processors.
const BUFFER_BYTES: usize = 8000;
/// Maximum length of the bytes of a piece, which leaves space for its other fields.
pub(super) const PIECE_BYTES: usize = BUFFER_BYTES - 32;
/// Maximum number of unfinished calls on one connection.
pub(super) const CALLS_LIMIT: usize = 16;

/// Connects the open directory. The buffer then has the name of the connection.
pub(in crate::fuse) const CONNECT: libc::Ioctl = libc::_IOR::<[u8; BUFFER_BYTES]>(0xCA, 2);
/// Sends one [`RelayPiece`] and receives one, each after its length.
pub(in crate::fuse) const EXCHANGE: libc::Ioctl = libc::_IOWR::<[u8; BUFFER_BYTES]>(0xCA, 3);
/// The start of an extended attribute whose removal allows changes on the connection that its end names. A mount cannot
/// see that a bind mount is read-only, but the kernel then refuses this call. It checks no permission in this namespace.
pub(in crate::fuse) const WRITE_PROOF: &str = "system.cairn.relay.";

/// A command's connection to the mount of a directory. It reaches only the keys in that directory.
#[derive(Debug)]
pub struct MountRelay {
    directory: Arc<File>,
    last_call: AtomicU64,
    calls: Arc<Semaphore>,
}

impl MountRelay {
    /// Connects through `directory`. Changes are refused if its mount is read-only.
    pub fn connect(directory: &Path) -> io::Result<Self> {
        let directory = File::open(directory)?;
        let name = String::from_utf8(control(&directory, CONNECT, Vec::new())?).map_err(io::Error::other)?;
        match rustix::fs::fremovexattr(&directory, format!("{WRITE_PROOF}{name}")) {
            Ok(()) | Err(rustix::io::Errno::ROFS) => {}
            Err(error) => return Err(error.into()),
        }
        let calls = Arc::new(Semaphore::new(CALLS_LIMIT));
        Ok(Self { directory: Arc::new(directory), last_call: AtomicU64::new(0), calls })
    }
}

impl Relay for MountRelay {
    fn exchange(&self, request: Bytes) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async move {
            let turn = Arc::clone(&self.calls).acquire_owned().await.map_err(io::Error::other)?;
            let (directory, call) = (Arc::clone(&self.directory), self.last_call.fetch_add(1, Ordering::Relaxed));
            let exchange = move || {
                // The call outlasts a caller that stops waiting.
                let _turn = turn;
                exchange_pieces(&directory, call, request)
            };
            cairn_proto::spawn_blocking(exchange).await?
        })
    }
}

fn exchange_pieces(directory: &File, call: u64, mut request: Bytes) -> io::Result<Bytes> {
    let mut response = Vec::new();
    loop {
        let bytes = request.split_to(request.len().min(PIECE_BYTES));
        let sent = RelayPiece { call, bytes, is_last: request.is_empty() }.encode_length_delimited_to_vec();
        let received = RelayPiece::decode_length_delimited(&*control(directory, EXCHANGE, sent)?)?;
        response.extend_from_slice(&received.bytes);
        if received.is_last {
            return Ok(response.into());
        }
    }
}

/// Sends `buffer` in an `ioctl`, and returns the mount's reply.
fn control(directory: &File, code: libc::Ioctl, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
    buffer.resize(BUFFER_BYTES, 0);
    #[allow(unsafe_code)]
    // SAFETY: the descriptor is open, and the buffer has the size that both request codes name.
    let length = Errno::result(unsafe { libc::ioctl(directory.as_raw_fd(), code, buffer.as_mut_ptr()) })?;
    buffer.truncate(length.unsigned_abs() as usize);
    Ok(buffer)
}
