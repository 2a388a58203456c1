//! `cairn rm -r`: deletes a directory. Each marker goes last, so the files that remain after a failure stay protected.

use cairn_client::{Client, ClientError, DirectoryChange, KeyView};
use cairn_proto::records::{Key, Precondition, StampedEntry, prefix_pattern};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::purge::purge_in_tree;
use crate::files::directory_note::warn_if_other_path;
use crate::files::key_loop::KeyLoop;
use crate::files::key_streams::{
    CONCURRENT_KEYS, Keys, children_first, contents_pattern, directory_prefix, entries, is_marker, keys_in_history,
    merge,
};
use crate::output::{ExitStatus, Failure, Progress, plural, size};

/// The deletion of the directory `name`, and of the file with that key.
pub(super) struct TreeRemoval<'a> {
    pub(super) client: &'a Client,
    pub(super) name: &'a Key,
    pub(super) purges: bool,
}

impl TreeRemoval<'_> {
    /// Deletes the keys, continuing after the failure of one. Fails with a description instead if the deletion is
    /// permanent or ambiguous, and not confirmed.
    pub(super) async fn run(&self, is_confirmed: bool) -> Result<ExitStatus, Failure> {
        let (view, prefix) = (self.client.view(), directory_prefix(self.name.as_str()));
        let pattern = prefix_pattern(&prefix);
        let mut keys = self.keys(&view, &pattern).await?;
        let first = keys.try_next().await?.ok_or_else(|| ClientError::KeyNotFound { key: self.name.to_string() })?;
        let keys = stream::iter([Ok(first)]).chain(keys).boxed_local();
        let is_ambiguous = warn_if_other_path(self.name.as_str());
        if !is_confirmed && (self.purges || self.client.cluster_settings().await?.history_ms() == 0) {
            return Err(Failure::Unconfirmed(self.describe(keys).await?));
        }
        if is_ambiguous && !is_confirmed {
            return Err(Failure::Unconfirmed("this would delete the key, not the path".to_owned()));
        }
        let mut key_loop = KeyLoop::new("rm", CONCURRENT_KEYS)
            .also_stopping_at(|error| matches!(error, ClientError::AccessDenied { .. }));
        let (mut batches, mut progress) = (children_first(keys), Progress::counter("keys deleted"));
        while let Some(batch) = batches.try_next().await? {
            let remove = async |key: &Key, entry| self.remove(key, entry, &prefix).await;
            key_loop.run(stream::iter(batch), remove, |_, removed| removed.map(|()| progress.advance(1))).await?;
        }
        Ok(key_loop.status())
    }

    /// Lists the keys to delete, each with its current entry.
    async fn keys<'a>(&self, view: &'a KeyView, pattern: &'a str) -> Result<Keys<'a, Option<StampedEntry>>, Failure> {
        let former = if self.purges { keys_in_history(view.client(), pattern) } else { stream::empty().boxed_local() };
        let tree = merge(entries(view, pattern), former).map_ok(|(key, (current, _))| (key, current));
        let file = match view.entry(self.name).await {
            _ if is_marker(self.name) => None,
            // The rights of an access key may begin at the directory.
            Err(ClientError::AccessDenied { .. }) => None,
            Ok(None) if !self.purges || self.client.all_versions(self.name).await?.is_empty() => None,
            entry => Some(Ok((self.name.clone(), entry?))),
        };
        Ok(stream::iter(file).chain(tree).boxed_local())
    }

    async fn describe(&self, mut keys: Keys<'_, Option<StampedEntry>>) -> Result<String, ClientError> {
        let (mut current, mut former, mut bytes) = (0, 0, 0_u64);
        while let Some((_, entry)) = keys.try_next().await? {
            match entry {
                Some(entry) => (current, bytes) = (current + 1, bytes.saturating_add(entry.stored_bytes())),
                None => former += 1,
            }
        }
        let deletion = format!("this would permanently delete {} ({})", plural(current, "key"), size(bytes));
        Ok(if self.purges {
            format!("{deletion} and {}, with all their versions", plural(former, "former key"))
        } else {
            format!("the history is off, so {deletion}")
        })
    }

    async fn remove(&self, key: &Key, entry: Option<StampedEntry>, prefix: &str) -> Result<(), Failure> {
        let client = self.client;
        if self.purges {
            if is_marker(key) && entry.is_some() {
                let (view, below) = (client.view(), contents_pattern(key.as_str()));
                if entries(&view, &below).try_next().await?.is_some() {
                    return Err(not_empty());
                }
            }
            return purge_in_tree(client, key, prefix).await;
        }
        let is_directory = is_marker(key) && entry.is_some_and(|marker| marker.entry.size_bytes == 0);
        let removed = if is_directory && client.allows_links_and_user_attributes().await? {
            client.remove_directory(key).await
        } else {
            client.delete(key, Precondition::None).await.map(|()| DirectoryChange::Done)
        };
        match removed {
            Ok(DirectoryChange::Done) | Err(ClientError::KeyNotFound { .. }) => Ok(()),
            Ok(_) => Err(not_empty()),
            Err(error) => Err(error.into()),
        }
    }
}

fn not_empty() -> Failure {
    Failure::Incomplete("the directory is not empty; stop its writers and repeat the command".to_owned())
}
