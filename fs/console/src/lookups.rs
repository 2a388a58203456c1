//! The reads that the S3 port also makes for its callers, because no right of theirs covers the keys. The caller must
//! first have the masters check the right that S3 requires.

use cairn_client::Client;
use cairn_proto::records::{Key, StampedEntry, UploadKey, prefix_pattern};

use crate::error::Result;

/// Number of keys that one request lists.
const PAGE_LIMIT: u32 = 1000;

pub(crate) struct Lookups {
    gateway: Client,
}

impl Lookups {
    pub(crate) const fn new(gateway: Client) -> Self {
        Self { gateway }
    }

    /// Returns whether the bucket with `marker` exists. The user must be able to read a file in it.
    pub(crate) async fn has_bucket(&self, marker: &Key) -> Result<bool> {
        Ok(self.gateway.view().entry(marker).await?.is_some())
    }

    /// Returns the records of the first `limit` uploads to keys that begin with `prefix`, and whether more may follow.
    /// The user must be able to list `prefix`.
    pub(crate) async fn uploads(&self, prefix: &str, limit: usize) -> Result<(Vec<(Key, StampedEntry)>, bool)> {
        self.list(&format!("{}{prefix}", UploadKey::RECORDS), limit).await
    }

    /// Returns the first `limit` parts of an upload that [`Self::uploads`] has listed.
    pub(crate) async fn parts(&self, id: &str, limit: usize) -> Result<Vec<(Key, StampedEntry)>> {
        Ok(self.list(&format!("{}{id}/", UploadKey::PARTS), limit).await?.0)
    }

    async fn list(&self, start: &str, limit: usize) -> Result<(Vec<(Key, StampedEntry)>, bool)> {
        let (pattern, mut keys, mut after) = (prefix_pattern(start), Vec::new(), None);
        // The masters may return shorter pages.
        loop {
            let page = self.gateway.view().list(&pattern, after.as_ref(), PAGE_LIMIT).await?;
            keys.extend(page.keys);
            after = page.continue_after;
            if after.is_none() || keys.len() > limit {
                let has_more = keys.len() > limit;
                keys.truncate(limit);
                return Ok((keys, has_more));
            }
        }
    }
}
