//! The requests with which Cairn's commands read a mount's description and open files, and use its connection.

use std::ffi::OsStr;
use std::sync::Arc;

use cairn_proto::{Origin, wire};
use fuser::{Errno, FileHandle, INodeNo, ReplyIoctl, Request};
use prost::Message;

use super::Adapter;
use super::directory_guard::user_of;
use super::replies::errno;
use crate::filesystem::ChangingThread;
use crate::fuse::description::DESCRIBE;
use crate::fuse::open_files::{self, LIST_OPEN_FILES};
use crate::fuse::relay::{CONNECT, Caller, Connections, EXCHANGE, WRITE_PROOF};

impl Adapter {
    pub(super) fn serve_command(
        &self,
        request: &Request,
        (inode, handle): (INodeNo, FileHandle),
        code: u32,
        input: &[u8],
        reply: ReplyIoctl,
    ) {
        let is = |known| u32::try_from(known) == Ok(code);
        match (self.description.get(), self.commands.clone()) {
            (Some(description), _) if is(DESCRIBE) => respond(Ok(description.clone()), reply),
            _ if is(LIST_OPEN_FILES) => {
                let (files, directory, user) = (self.files.clone(), self.nodes.inode(inode), request.uid());
                let operation = async move { files.uncommitted_files(directory, user).await.map(open_files::encode) };
                self.runner.run(Self::on_inode("ioctl", inode), operation, move |listed| {
                    respond(listed.map_err(|error| errno(&error)), reply);
                });
            }
            (_, Some(commands)) if is(CONNECT) => {
                let connected = self.connect_command(commands, request, (inode, handle));
                self.runner.run_without_deadline(async move { respond(connected.await, reply) });
            }
            (_, Some(commands)) if is(EXCHANGE) => {
                let Ok(piece) = wire::RelayPiece::decode_length_delimited(input) else {
                    return reply.error(Errno::EINVAL);
                };
                let user = user_of(request).uid;
                self.runner.run_without_deadline(async move {
                    let piece = commands.exchange(handle.0, user, piece).await;
                    respond(piece.map(|piece| piece.encode_length_delimited_to_vec()), reply);
                });
            }
            _ => reply.error(Errno::ENOTTY),
        }
    }

    /// Connects the directory `handle`, and returns the name of the connection.
    fn connect_command(
        &self,
        commands: Arc<Connections>,
        request: &Request,
        (inode, handle): (INodeNo, FileHandle),
    ) -> impl Future<Output = Result<Vec<u8>, Errno>> + use<> {
        let (files, shown, directory) = (self.files.clone(), self.shown, self.nodes.inode(inode));
        let (mut user, thread) =
            (user_of(request), ChangingThread { id: request.pid(), user: request.uid(), opens: false });
        async move {
            let path = files.keys_below(directory).await.map_err(|error| errno(&error))?;
            user.read_groups().await;
            let found = Arc::clone(&files.callers).origin_of(thread).await.map_or_default(|it| it.fields().clone());
            // The masters add the subcommand as the program.
            let origin = Origin::new(wire::Origin { program: String::new(), works_in_bursts: false, ..found });
            commands.connect(handle.0, Caller { user, origin, directory, path, files, shown })?;
            Ok(handle.0.to_string().into_bytes())
        }
    }

    /// Returns true if the removal of the extended attribute `name` has allowed a connection to change files.
    pub(super) fn admits_changes_of_command(&self, request: &Request, inode: INodeNo, name: &OsStr) -> bool {
        let handle = name.to_str().and_then(|name| name.strip_prefix(WRITE_PROOF)?.parse().ok());
        let (user, directory) = (user_of(request).uid, self.nodes.inode(inode));
        handle.zip(self.commands.as_ref()).is_some_and(|(handle, all)| all.allow_changes(handle, user, directory))
    }

    pub(super) fn disconnect_command(&self, handle: FileHandle) {
        if let Some(closing) = self.commands.as_ref().and_then(|commands| commands.disconnect(handle.0)) {
            self.runner.run_without_deadline(closing);
        }
    }
}

fn respond(result: Result<Vec<u8>, Errno>, reply: ReplyIoctl) {
    match result {
        Ok(bytes) => reply.ioctl(i32::try_from(bytes.len()).expect("a reply fits in the buffer of an ioctl"), &bytes),
        Err(error) => reply.error(error),
    }
}
