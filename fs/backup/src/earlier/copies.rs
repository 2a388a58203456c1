//! Reads the plain file of a blob.

use std::path::PathBuf;

use cairn_disk::{HoleCursor, Piece};
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::fs::File;

use super::EarlierBackups;
use crate::copies::{CopyPart, CopyParts, CopyReader};
use crate::list::saved_file::SavedFile;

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
        let failed = move |action| move |error| Failure::file(action, self.location(file))(error);
        let read_bytes = file.fingerprint().read_bytes();
        let next = move |(mut copy, mut cursor): (File, HoleCursor)| async move {
            let mut buffer = vec![0; read_bytes];
            let part = match cursor.read_async(&mut copy, &mut buffer).await.map_err(failed("read"))? {
                Piece::Data(length) => CopyPart::Data(bytes::Bytes::from(buffer).slice(..length)),
                Piece::Hole(length) => CopyPart::Hole(length),
                Piece::End => return Ok(None),
            };
            Ok(Some((part, (copy, cursor))))
        };
        let open = async move {
            let copy = File::open(self.location(file)).await.map_err(failed("open"))?;
            let cursor = HoleCursor::new(&copy.metadata().await.map_err(failed("stat"))?);
            Ok::<_, Failure>(stream::try_unfold((copy, cursor), next))
        };
        stream::once(open).try_flatten().boxed()
    }
}
