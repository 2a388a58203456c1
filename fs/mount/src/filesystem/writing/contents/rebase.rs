//! Repeats the changes since the last commit on a recoding of that commit, whose rows have another size.

use std::sync::Arc;

use cairn_codec::Digest;

use super::row_map::{RowLocation, Run};
use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::Blob;

impl Contents {
    /// Returns the same bytes in the layout of `recoded`, which has the bytes of the last commit. Copies only the rows
    /// of the open segment. The contents must be frozen, and their sealed rows must be those of the last commit.
    pub(crate) async fn rebased(&mut self, target: &CommitTarget, recoded: Arc<dyn Blob>) -> Result<Self, FsError> {
        // A writer that waits for row memory must hold none.
        self.evict_rows(target, usize::MAX).await?;
        let mut new = self.with_blob(recoded);
        if self.filled_bytes < new.size_bytes {
            let kept_bytes = self.filled_bytes;
            let digest =
                if kept_bytes == 0 { Digest::ZERO } else { new.digest_after_truncation(target, kept_bytes).await? };
            new.resize(target, kept_bytes, digest).await?;
        }
        let row_size = self.row_size() as u64;
        for run in self.rows.runs().to_vec() {
            let Run { first, place, .. } = run;
            match place {
                RowLocation::Sealed { .. } => {}
                RowLocation::Hole => {
                    if let Some(punch) = new.plan_punch(target, first * row_size..run.end() * row_size).await? {
                        new.punch(target, punch).await?;
                    }
                }
                RowLocation::Open { .. } | RowLocation::Buffered => {
                    for row in first..run.end() {
                        let bytes = self.read_row_range(target, row, 0, self.row_length(row)).await?;
                        new.write(target, row * row_size, bytes).await?;
                    }
                }
            }
        }
        new.resize(target, self.size_bytes, new.digest).await?;
        Ok(new)
    }
}
