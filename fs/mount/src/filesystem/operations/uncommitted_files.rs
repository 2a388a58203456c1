//! Lists the open files that have uncommitted changes, which the masters do not know yet.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use cairn_proto::wire::OpenFile;

use super::FileSystem;
use crate::filesystem::posix::{ChangingThread, FsError, Inode};

impl FileSystem {
    /// Returns the files below `directory` that `user` writes, or all for root. Their keys are relative to it. The list
    /// begins with one file of each command, newest first, so that its start represents all commands.
    pub(crate) async fn uncommitted_files(
        &self,
        directory: Inode,
        user: Option<u32>,
    ) -> Result<Vec<OpenFile>, FsError> {
        let top = match directory {
            Inode::ROOT => String::new(),
            _ if directory.is_directory() => self.names.current_directory(directory).await?.path.as_str().to_owned(),
            _ => return Ok(Vec::new()),
        };
        let caller = Arc::clone(&self.callers).origin_of(ChangingThread { id: 0, user, opens: false }).await;
        let Some(name) = caller.map(|origin| [origin.fields().user.clone()]) else { return Ok(Vec::new()) };
        let visible = self.sessions.live().into_iter().filter_map(|session| {
            let file = session.as_open_file()?;
            let is_own = user == Some(0) || file.origin.as_ref()?.is_by(&name);
            Some(OpenFile { key: file.key.strip_prefix(&top).filter(|_| is_own)?.to_owned(), ..file })
        });
        let (mut files, mut counts) = (visible.collect::<Vec<_>>(), HashMap::new());
        files.sort_by_key(|file| Reverse(file.opened_ms));
        files.sort_by_cached_key(|file| {
            *counts
                .entry(file.origin.as_ref().map(|origin| origin.command))
                .and_modify(|count| *count += 1)
                .or_insert(0)
        });
        Ok(files)
    }
}
