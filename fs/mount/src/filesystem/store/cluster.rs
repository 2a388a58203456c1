//! The services that only a cluster has, and the prefix under which a store uses its keys.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{
    Anchor, Anchoring, BlobCommit, BlobHold, ClientError, FollowedKey, KeyReservation, KeyView, OpenWriteSource,
    SessionFence,
};
use cairn_codec::Layout;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Key, StampedEntry};
use cairn_proto::wire::GetQuotasResponse;
use tokio::time::Instant;

/// Converts between the names of a store and the keys of its cluster. May be empty.
#[derive(Debug, Clone)]
pub(super) struct KeyPrefix(pub(super) Arc<str>);

/// A store's access to reservations, limits, renames and the history. A store that wraps another passes it on
/// unchanged. The default is that of a store without a cluster.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClusterAccess<'a>(Option<(&'a KeyView, &'a KeyPrefix)>);

impl KeyPrefix {
    pub(super) fn prepend(&self, name: &Key) -> Result<Key, ClientError> {
        if self.0.is_empty() { Ok(name.clone()) } else { Ok(format!("{}{name}", self.0).try_into()?) }
    }

    pub(super) fn prepend_to_commit(&self, commit: &BlobCommit) -> Result<BlobCommit, ClientError> {
        Ok(BlobCommit { key: self.prepend(&commit.key)?, ..commit.clone() })
    }

    /// Returns `None` if no name remains.
    pub(super) fn strip(&self, key: &Key) -> Option<Key> {
        if self.0.is_empty() { Some(key.clone()) } else { key.as_str().strip_prefix(&*self.0)?.try_into().ok() }
    }
}

impl<'a> ClusterAccess<'a> {
    pub(super) const fn new(view: &'a KeyView, prefix: &'a KeyPrefix) -> Self {
        Self(Some((view, prefix)))
    }

    /// Limits the time for which writes wait for the cluster.
    pub(crate) fn set_write_timeout(self, timeout: Option<Duration>) {
        if let Some((view, _)) = self.0 {
            view.client().set_write_timeout(timeout);
        }
    }

    /// Returns the deadline of a request that the current operation starts now.
    pub(super) fn request_deadline(self) -> Option<Instant> {
        self.0.map(|(view, _)| view.client().request_deadline())
    }

    /// Returns the highest log index in any response so far.
    pub(crate) fn observed_index(self) -> u64 {
        self.0.map_or(0, |(view, _)| view.client().observed_index())
    }

    /// Reserves `key` for an exclusive create. Returns `None` if the store has no reservations.
    pub(crate) async fn reserve(self, key: &Key, anchoring: Anchoring) -> Result<Option<KeyReservation>, ClientError> {
        let Some((view, prefix)) = self.0 else { return Ok(None) };
        view.client().reserve_key(&prefix.prepend(key)?, anchoring).await
    }

    /// Renews the lease on the tree in which the file `key` is being created, if this store has created that tree.
    pub(crate) async fn renew_lease(self, key: &Key) -> Result<(), ClientError> {
        if let Some((view, prefix)) = self.0 {
            view.client().lease_tree(&prefix.prepend(key)?).await;
        }
        Ok(())
    }

    /// Returns true if `key` exists although a lease has reported it as missing.
    pub(crate) async fn is_hidden_by_lease(self, key: &Key) -> Result<bool, ClientError> {
        let Some((view, prefix)) = self.0 else { return Ok(false) };
        view.client().is_hidden_by_lease(&prefix.prepend(key)?).await
    }

    /// Requests the lease and the transactions that save round trips for the files of a new directory.
    pub(crate) async fn prepare_directory(self, marker: &Key, layout: Option<Layout>) -> Result<(), ClientError> {
        let Some((view, prefix)) = self.0 else { return Ok(()) };
        let marker = prefix.prepend(marker)?;
        view.client().expect_writes(&marker, layout).await?;
        view.client().lease_tree(&marker).await;
        Ok(())
    }

    /// Renames a file once it has the attributes of `awaited`. Returns false if the caller must wait for them instead.
    pub(super) async fn rename_after(
        self,
        (from, to): (&Key, &Key),
        no_replace: bool,
        parent_file: Option<u64>,
        awaited: &StampedEntry,
    ) -> Result<bool, ClientError> {
        let Some((view, prefix)) = self.0 else { return Ok(false) };
        let (from, to) = (prefix.prepend(from)?, prefix.prepend(to)?);
        view.client().rename_after((&from, &to), no_replace, parent_file, awaited).await
    }

    /// Returns true if the store can keep FIFOs and sockets.
    pub(crate) async fn allows_special_files(self) -> Result<bool, ClientError> {
        let Some((view, _)) = self.0 else { return Ok(false) };
        view.client().allows_special_files().await
    }

    /// Returns what renames of `anchor` have made of `key`, or `None` if the store cannot follow renames.
    pub(crate) async fn follow_key(self, key: &Key, anchor: Anchor) -> Result<Option<FollowedKey>, ClientError> {
        let Some((view, prefix)) = self.0.filter(|(view, _)| view.index().is_none()) else { return Ok(None) };
        let followed = view.client().follow_key(&prefix.prepend(key)?, anchor).await?;
        Ok(followed.map(|found| FollowedKey::new(found.key.and_then(|key| prefix.strip(&key)), found.exists)))
    }

    /// Returns a number that changes with the quotas, or `None` if no quota or full master disk is known to limit
    /// `key`.
    pub(crate) fn limits_generation(self, key: &Key) -> Option<u64> {
        self.0.and_then(|(view, prefix)| view.client().limits_generation(&prefix.0, key))
    }

    /// Fetches the limits of `key`, or of its current form if `anchor` is given.
    pub(crate) async fn limits_of(self, key: &Key, anchor: Option<Anchor>) -> Result<GetQuotasResponse, ClientError> {
        let Some((view, prefix)) = self.0 else { return Ok(GetQuotasResponse::default()) };
        let key = prefix.prepend(key)?;
        let followed = match anchor {
            Some(anchor) => view.client().follow_key(&key, anchor).await?,
            None => None,
        };
        view.client().limits_of(&followed.and_then(|found| found.key).unwrap_or(key)).await
    }

    /// Keeps the blob of a successful `commit` from being collected.
    pub(crate) fn hold(self, commit: &BlobCommit) -> Option<BlobHold> {
        self.0.map(|(view, _)| view.client().hold_committed(commit))
    }

    /// Returns true if some node is nearly full, so that writers should call `OpenSegment::may_lack_space`.
    pub(crate) fn is_low_on_space(self) -> bool {
        self.0.is_some_and(|(view, _)| view.client().has_low_nodes())
    }

    /// Stores a commit that lost a conflict as a refused version, and returns the version's number. Its segment must
    /// come from `OpenSegment::seal_readable`. `source` is the blob whose extents it reuses.
    pub(crate) async fn keep_refused(
        self,
        commit: BlobCommit,
        source: Option<BlobId>,
        anchor: Option<Anchor>,
    ) -> Result<u64, ClientError> {
        let Some((view, prefix)) = self.0 else {
            return Err(ClientError::Refused { what: "keep the contents", why: "the store has no history".to_owned() });
        };
        view.client().keep_refused(prefix.prepend_to_commit(&commit)?, source, anchor).await
    }

    /// Returns true if the masters keep the versions of deleted files.
    pub(crate) async fn keeps_history(self) -> Result<bool, ClientError> {
        let Some((view, _)) = self.0 else { return Ok(false) };
        Ok(view.client().cluster_settings().await?.history_ms() > 0)
    }

    /// Returns true if the store has a cluster, and so can have outages.
    pub(crate) const fn exists(self) -> bool {
        self.0.is_some()
    }

    /// Returns true if the store caches the entries that it lists, which that of a past state does not.
    pub(crate) fn caches_entries(self) -> bool {
        self.0.is_some_and(|(view, _)| view.index().is_none())
    }

    /// Returns true if the store has lacked masters or nodes at any time since `start`.
    pub(crate) fn had_outage_since(self, start: Instant) -> bool {
        self.0.is_some_and(|(view, _)| view.client().had_outage_since(start))
    }

    /// Returns true while some write waits for an outage.
    pub(crate) fn has_waiting_writes(self) -> bool {
        self.0.is_some_and(|(view, _)| view.client().has_waiting_writes())
    }

    /// Returns the file number and the blob that the store has last seen under `key`. Sends no request.
    pub(crate) fn seen_version(self, key: &Key) -> Option<(u64, BlobId)> {
        let (view, prefix) = self.0?;
        view.client().seen_version(&prefix.prepend(key).ok()?)
    }

    /// Returns the fence for a change that is accepted now.
    pub(crate) fn session_fence(self) -> SessionFence {
        self.0.map(|(view, _)| view.client().session_fence()).unwrap_or_default()
    }

    /// Shows the files that `list` returns to the cluster's administrators, until the result is dropped.
    pub(crate) fn report_open_writes(
        self,
        list: impl Fn() -> Vec<Key> + Send + Sync + 'static,
    ) -> Option<Arc<OpenWriteSource>> {
        let (view, prefix) = self.0?;
        let prefix = Arc::clone(&prefix.0);
        let source: Arc<OpenWriteSource> =
            Arc::new(move || list().iter().map(|key| format!("{prefix}{key}")).collect());
        view.client().report_open_writes(&source);
        Some(source)
    }

    /// Reports to the cluster's administrators that an acknowledged change of `key` was not stored.
    pub(crate) fn report_lost_write(self, key: &Key, cause: String) {
        if let Some((view, prefix)) = self.0 {
            view.client().report_lost_write(format!("{}{key}", prefix.0), cause);
        }
    }
}
