//! The requests during which the kernel locks a file, and the lookups of the calls that would wait for that lock.

use std::ffi::OsStr;

use fuser::{FileHandle, INodeNo, ReplyEntry};
use futures_util::future::BoxFuture;

use super::Adapter;
use super::replies::errno;

impl Adapter {
    /// Marks an operation during which the kernel locks the file of `handle`.
    pub(super) fn with_file_locked<T: 'static>(
        &self,
        handle: FileHandle,
        operation: BoxFuture<'static, T>,
    ) -> impl Future<Output = T> + use<T> {
        let files = self.files.clone();
        async move { files.with_file_locked(handle.0, operation).await }
    }

    /// Looks a name up, unless the caller would then block the directory. That error must reach the kernel even if the
    /// name is known, so the wait is a step of its own.
    pub(super) fn look_up_when_admitted(&self, (parent, name): (INodeNo, &OsStr), caller: u32, reply: ReplyEntry) {
        let Some(session) = self.files.busy_file(self.nodes.inode(parent), name) else {
            return self.look_up((parent, name), caller, reply);
        };
        let (adapter, files, name) = (self.clone(), self.files.clone(), name.to_owned());
        let subject = Self::on_name("wait_for_file", &name);
        let operation = async move { files.admit_lookup(&session, caller).await };
        self.runner.run(subject, operation, move |admitted| match admitted {
            Ok(()) => adapter.look_up((parent, &name), caller, reply),
            Err(error) => reply.error(errno(&error)),
        });
    }
}
