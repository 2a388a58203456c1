//! Reads the plain file of a blob.

use std::path::PathBuf;

use cairn_disk::{HoleCursor, Piece};
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::fs::File;

use super::EarlierBackups;
use crate::copies::{CopyPart, CopyParts, CopyReader};
use crate::list::saved_file::SavedFile;

/// Bounds of the size of one read.
const MIN_READ_BYTES: usize = 4096;
const MAX_READ_BYTES: usize = 1 << 20;

impl CopyReader for EarlierBackups {
    fn is_of(&self, backup: &str) -> bool {
        self.lists.iter().any(|list| list.as_os_str() == backup)
    }

    fn has(&self, file: &SavedFile) -> bool {
        self.blob(&file.uuid).exists()
    }

    fn location(&self, file: &SavedFile) -> PathBuf {
        self.blob(&file.uuid)
    }

    fn read<'a>(&'a self, file: &'a SavedFile) -> CopyParts<'a> {
        read_copy(self.location(file), file.size)
    }
}

/// Reads the file at `path`, which should have `size` bytes.
pub(super) fn read_copy(path: PathBuf, size: u64) -> CopyParts<'static> {
    let read_bytes = usize::try_from(size).unwrap_or(MAX_READ_BYTES).clamp(MIN_READ_BYTES, MAX_READ_BYTES);
    let next = move |(mut copy, mut cursor): (File, HoleCursor)| async move {
        let mut buffer = vec![0; read_bytes];
        let part = match cursor.read_async(&mut copy, &mut buffer).await? {
            Piece::Data(length) => CopyPart::Data(bytes::Bytes::from(buffer).slice(..length)),
            Piece::Hole(length) => CopyPart::Hole(length),
            Piece::End => return Ok(None),
        };
        Ok(Some((part, (copy, cursor))))
    };
    let open = stream::once(File::open(path.clone())).and_then(move |copy| async move {
        let cursor = HoleCursor::new(&copy.metadata().await?);
        Ok(stream::try_unfold((copy, cursor), next))
    });
    open.try_flatten().map_err(move |error| Failure::file("read", &path)(error)).boxed()
}
