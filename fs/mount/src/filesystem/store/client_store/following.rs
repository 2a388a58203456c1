//! Repeats requests at the key to which a file was renamed. All keys here are cluster keys, because the file may have
//! left the store's prefix.

use std::sync::Arc;

use cairn_client::{Anchor, ClientError, FollowedKey, NameChangeKind, Precondition, StampedChange};
use cairn_proto::records::{AttributeMask, Key};

use super::ClientStore;
use crate::filesystem::store::blob_store::{Blob, NewSegment};
use crate::filesystem::store::values::SegmentLayout;

/// The maximum number of attempts of one request. Each further attempt means that the file was renamed again.
const FOLLOW_ATTEMPTS: usize = 1000;

impl ClientStore {
    pub(super) async fn open_following(
        &self,
        mut key: Key,
        anchor: Anchor,
    ) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        for _ in 0..FOLLOW_ATTEMPTS {
            let blob = self.view.look_up(&key).await?.map(|found| self.blob_of(found));
            if blob.as_ref().is_some_and(|blob| anchor == Anchor::File(blob.entry().file)) {
                return Ok(blob);
            }
            let (current, is_there) = self.current_key(&key, anchor).await?;
            if current == key && !is_there {
                return Ok(blob);
            }
            key = current;
        }
        Err(ClientError::KeyChanged { key: key.to_string() })
    }

    pub(super) async fn begin_following(
        &self,
        mut key: Key,
        anchor: Anchor,
        precondition: Precondition,
        layout: SegmentLayout,
    ) -> Result<Box<dyn NewSegment>, ClientError> {
        for _ in 0..FOLLOW_ATTEMPTS {
            let error = match self.begin_at(&key, precondition, layout).await {
                Err(error) if depends_on_key(&error) => error,
                begun => return begun,
            };
            let (current, is_there) = self.current_key(&key, anchor).await?;
            let has_returned = is_there && matches!(error, ClientError::KeyNotFound { .. });
            if current == key && !has_returned {
                return Err(error);
            }
            key = current;
        }
        Err(ClientError::KeyChanged { key: key.to_string() })
    }

    /// Applies a batch, and repeats the attribute changes of renamed files. The later attribute changes of such a file
    /// are repeated too, so that they keep their order.
    pub(super) async fn change_names_following(
        &self,
        changes: &[(StampedChange, AttributeMask)],
    ) -> Vec<Result<(), ClientError>> {
        let (mut results, mut repeated) = (self.client.change_names_masked(changes).await, Vec::new());
        for ((stamped, mask), result) in changes.iter().zip(&mut results) {
            if let NameChangeKind::Attributes(key, _) = &stamped.change.kind
                && (is_elsewhere(result) || repeated.contains(&stamped.change.file))
                && let Some(again) = self.change_at_current_key(key, stamped, *mask).await.transpose()
            {
                repeated.push(stamped.change.file);
                *result = again;
            }
        }
        results
    }

    /// Applies a change to its file. Returns `None` if the file cannot be found.
    async fn change_at_current_key(
        &self,
        key: &Key,
        stamped: &StampedChange,
        mask: AttributeMask,
    ) -> Result<Option<()>, ClientError> {
        for _ in 0..FOLLOW_ATTEMPTS {
            let (current, true) = self.current_key(key, Anchor::File(stamped.change.file)).await? else { break };
            let change = stamped.change.with_keys(|_| Ok::<_, ClientError>(current.clone()))?;
            let mut results = self.client.change_names_masked(&[(StampedChange { change, ..*stamped }, mask)]).await;
            if !results.iter().any(is_elsewhere) {
                return results.pop().transpose();
            }
        }
        Ok(None)
    }

    pub(super) async fn follow_cluster_key(&self, key: &Key, anchor: Anchor) -> Result<FollowedKey, ClientError> {
        let followed = self.client.follow_key(key, anchor).await?;
        followed.ok_or_else(|| ClientError::Refused { what: "find the file", why: "upgrade the masters".to_owned() })
    }

    /// Returns the current form of `key`, and whether the anchor is a file that has that key.
    async fn current_key(&self, key: &Key, anchor: Anchor) -> Result<(Key, bool), ClientError> {
        let followed = self.follow_cluster_key(key, anchor).await?;
        let current = followed.key.ok_or_else(|| ClientError::AccessDenied {
            what: "use the file",
            why: format!("{:?} was renamed to a key that the access key may not list", key.as_str()),
        })?;
        Ok((current, followed.exists && matches!(anchor, Anchor::File(_))))
    }
}

fn depends_on_key(error: &ClientError) -> bool {
    error.is_quota_exceeded()
        || matches!(
            error,
            ClientError::KeyNotFound { .. } | ClientError::KeyChanged { .. } | ClientError::KeyExists { .. }
        )
}

const fn is_elsewhere(result: &Result<(), ClientError>) -> bool {
    matches!(result, Err(ClientError::KeyNotFound { .. } | ClientError::KeyChanged { .. }))
}
