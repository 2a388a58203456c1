//! `cairn rm -r`: deletes a directory. Each marker goes last, so the files that remain after a failure stay protected.

use std::future::ready;

use cairn_client::{Client, ClientError, DirectoryChange, FormerKeys, KeyView};
use cairn_proto::records::{Key, Precondition, StampedEntry, bucket_of, escape_pattern, prefix_pattern};
use cairn_report::{ExitStatus, Failure, KeyLoop, plural, size};
use cairn_undo::keeps_versions;
use cairn_undo::key_streams::{
    self, CONCURRENT_KEYS, Keys, children_first, contents_pattern, entries, is_marker, keys_in_history, merge,
};
use cairn_undo::object_versions::VersionsOf;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::purge::{locked_suffix, purge_in_tree};
use crate::keys::object_versions::count_versions;
use crate::names::Name;
use crate::output::{Progress, console};

/// The deletion of the directory `name`, and of the file with that key.
pub(super) struct TreeRemoval<'a> {
    pub(super) client: &'a Client,
    pub(super) name: &'a Name,
    pub(super) purges: bool,
}

impl TreeRemoval<'_> {
    /// Deletes the keys, continuing after the failure of one. Fails with a description instead if the deletion is
    /// permanent, and not confirmed.
    pub(super) async fn run(&self, is_confirmed: bool) -> Result<ExitStatus, Failure> {
        let key = self.name.key()?;
        if self.name.mount().is_some()
            && matches!(self.name.given().trim_end_matches('/').rsplit('/').next(), Some("." | ".."))
        {
            return Err(Failure::usage("refusing to delete . or ..; write the name of the directory"));
        }
        let (view, prefix) = (self.client.view(), self.name.prefix());
        let pattern = prefix_pattern(prefix);
        let mut keys = self.keys(&view, &key, &pattern).await?;
        let first = keys.try_next().await?.ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })?;
        // A file with the name of a bucket is outside that bucket.
        let is_versioned = !self.purges && keeps_versions(self.client, first.0.as_str()).await?;
        let keys = stream::iter([Ok(first)]).chain(keys).boxed();
        if !is_confirmed && !is_versioned && (self.purges || self.client.cluster_settings().await?.history_ms() == 0) {
            return Err(Failure::Unconfirmed(self.describe(keys, prefix).await?));
        }
        let mut key_loop = KeyLoop::new(self.name, "rm", CONCURRENT_KEYS)
            .also_stopping_at(|error| matches!(error, ClientError::AccessDenied { .. }));
        let (mut batches, mut progress) = (children_first(keys), Progress::counter("keys deleted"));
        // Abandoned versions go in a second pass, because a directory returns only with those that it had at its end.
        let is_abandoned = |entry: &Option<StampedEntry>| !self.purges && entry.is_none();
        let mut has_abandoned = false;
        for is_second_pass in [false, true] {
            if is_second_pass {
                if !has_abandoned {
                    break;
                }
                batches = children_first(self.keys(&view, &key, &pattern).await?);
            }
            while let Some(mut batch) = batches.try_next().await? {
                has_abandoned |= batch.iter().any(|(_, entry)| is_abandoned(entry));
                batch.retain(|(_, entry)| is_abandoned(entry) == is_second_pass);
                let remove = async |key: &Key, entry| self.remove(key, entry, prefix).await;
                let removals =
                    key_loop.run(stream::iter(batch), remove, |_, removed| removed.map(|()| progress.advance(1)));
                self.client.in_batches(removals).await?;
            }
        }
        drop(progress);
        if is_versioned && key_loop.failed_keys() == 0 && bucket_of(prefix) != Some(prefix) {
            console::message("cairn: rm: the bucket keeps the deleted files as versions; --purge frees their space");
        }
        Ok(key_loop.status())
    }

    /// Lists the keys to delete, each with its current entry.
    async fn keys<'a>(
        &self,
        view: &'a KeyView,
        key: &Key,
        pattern: &'a str,
    ) -> Result<Keys<'a, Option<StampedEntry>>, Failure> {
        let prefix = self.name.prefix();
        let former =
            if self.purges { former_keys(view.client(), prefix, pattern) } else { abandoned(view.client(), pattern) };
        let tree = merge(entries(view, pattern), former).map_ok(|(key, (current, _))| (key, current));
        let tree = if self.name.may_be_directory() { tree.boxed() } else { stream::empty().boxed() };
        let file = match view.entry(key).await {
            _ if !self.name.may_be_file() => None,
            // The rights of an access key may begin at the directory.
            Err(ClientError::AccessDenied { .. }) => None,
            Ok(None) if !self.has_versions(key).await? => None,
            entry => Some(Ok((key.clone(), entry?))),
        };
        Ok(stream::iter(file).chain(tree).boxed())
    }

    /// Returns whether the missing `key` has versions that this command deletes.
    async fn has_versions(&self, key: &Key) -> Result<bool, ClientError> {
        if !self.purges {
            return Ok(abandoned(self.client, &escape_pattern(key.as_str())).try_next().await?.is_some());
        }
        Ok(!self.client.all_versions(key).await?.is_empty() || VersionsOf::Key(key.as_str()).exist(self.client).await?)
    }

    async fn describe(&self, mut keys: Keys<'_, Option<StampedEntry>>, prefix: &str) -> Result<String, ClientError> {
        let (mut current, mut former, mut bytes) = (0, 0, 0_u64);
        while let Some((_, entry)) = keys.try_next().await? {
            match entry {
                Some(entry) => (current, bytes) = (current + 1, bytes.saturating_add(entry.stored_bytes())),
                None => former += 1,
            }
        }
        let deletion = format!("this would permanently delete {} ({})", plural(current, "key"), size(bytes));
        Ok(if self.purges {
            let objects = count_versions(VersionsOf::Prefix(prefix).recorded(self.client)).await?;
            let noncurrent = objects.text().map_or_default(|text| format!(" ({text})"));
            let locked = locked_suffix(objects);
            format!("{deletion} and {}, with all their versions{noncurrent}{locked}", plural(former, "former key"))
        } else if former > 0 {
            format!("the history is off, so {deletion} and {}", plural(former, "unfinished file"))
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
                    return Err(self.not_empty(key).await?);
                }
            }
            return purge_in_tree(client, key, prefix).await;
        }
        let is_directory = is_marker(key) && entry.is_some_and(|marker| marker.entry.size_bytes == 0);
        let removed = if is_directory {
            client.remove_directory(key).await
        } else {
            client.delete(key, Precondition::None).await.map(|()| DirectoryChange::Done)
        };
        match removed {
            Ok(DirectoryChange::Done) | Err(ClientError::KeyNotFound { .. }) => Ok(()),
            Ok(_) => Err(self.not_empty(key).await?),
            Err(error) => Err(error.into()),
        }
    }

    /// Explains why the directory `marker` stays.
    async fn not_empty(&self, marker: &Key) -> Result<Failure, ClientError> {
        let marker = marker.as_str();
        let versions_matter = self.purges || bucket_of(marker) == Some(marker);
        let why = if !versions_matter || !VersionsOf::Prefix(marker).exist(self.client).await? {
            "the directory is not empty; stop its writers and repeat the command"
        } else if self.purges {
            "the directory still has versions (see cairn versions -r)"
        } else {
            "the bucket stays, because it keeps the deleted files as versions; to delete them permanently, add --purge"
        };
        Ok(Failure::Incomplete(why.to_owned()))
    }
}

/// Lists the keys under `prefix` that are in the history or have object versions. `pattern` matches that prefix.
fn former_keys<'a>(client: &'a Client, prefix: &str, pattern: &'a str) -> Keys<'a, ()> {
    let latest = VersionsOf::Prefix(prefix).recorded(client).try_filter(|listed| ready(listed.version.is_latest));
    let versioned = latest.map_ok(|listed| (listed.key, ())).boxed();
    merge(keys_in_history(client, pattern), versioned).map_ok(|(key, _)| (key, ())).boxed()
}

/// Lists the matching keys that have abandoned versions. Without the read right, which that needs, the versions still
/// go with the markers of their directories.
fn abandoned<'a>(client: &'a Client, pattern: &'a str) -> Keys<'a, ()> {
    let keys = key_streams::former_keys(client, FormerKeys::Abandoned, pattern).map_ok(|(key, _)| (key, ()));
    keys.take_while(|listed| ready(!matches!(listed, Err(ClientError::AccessDenied { .. })))).boxed()
}
