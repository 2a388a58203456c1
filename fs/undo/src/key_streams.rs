//! Listings as streams in key order, for commands that work on any number of keys with bounded memory.

use std::collections::BTreeMap;
use std::pin::Pin;

use cairn_client::{Client, ClientError, FormerKeys, KeyVersion, KeyView};
use cairn_proto::records::{DELIMITER, Key, StampedEntry, escape_pattern, parent_markers};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

/// Number of keys in one list request, and in one batch of work.
const PAGE_KEYS: u32 = 1000;
/// Number of keys that a command examines or changes concurrently.
pub const CONCURRENT_KEYS: usize = 64;

/// Keys in ascending order, each with a value.
pub type Keys<'a, T> = BoxStream<'a, Result<(Key, T), ClientError>>;
/// Groups of keys. The keys of one group may be changed concurrently.
pub(crate) type Batches<'a, T> = BoxStream<'a, Result<Vec<(Key, T)>, ClientError>>;

/// Returns whether `key` is the marker of a directory.
pub fn is_marker(key: &Key) -> bool {
    key.as_str().ends_with(DELIMITER)
}

/// Returns the key prefix of the directory `name`, which may lack the final `/`. An empty name is the top level.
pub fn directory_prefix(name: &str) -> String {
    if name.is_empty() || name.ends_with(DELIMITER) { name.to_owned() } else { format!("{name}{DELIMITER}") }
}

/// Returns the pattern for the keys below a directory, without its marker.
pub fn contents_pattern(marker: &str) -> String {
    format!("{}?*", escape_pattern(marker))
}

/// Lists the keys of `view` that match `pattern`.
pub fn entries<'a>(view: &'a KeyView, pattern: &'a str) -> Keys<'a, StampedEntry> {
    paged(move |after| async move {
        let page = view.list(pattern, after.as_ref(), PAGE_KEYS).await?;
        Ok((page.keys, page.continue_after))
    })
}

/// Lists the matching keys that have former, refused or unfinished versions.
pub fn keys_in_history<'a>(client: &'a Client, pattern: &'a str) -> Keys<'a, ()> {
    let [former, refused, unfinished] =
        [FormerKeys::WithVersions, FormerKeys::WithRefusedVersions, FormerKeys::WithUnfinishedVersions]
            .map(|selection| former_keys(client, selection, pattern));
    let uncommitted = merge(refused, unfinished).map_ok(|(key, _)| (key, ())).boxed();
    merge(former, uncommitted).map_ok(|(key, _)| (key, ())).boxed()
}

/// Lists the matching keys in `selection`, each with the version that it selects.
pub fn former_keys<'a>(client: &'a Client, selection: FormerKeys, pattern: &'a str) -> Keys<'a, KeyVersion> {
    paged(move |after| async move {
        let page = client.former_keys(selection, pattern, after.as_ref()).await?;
        Ok((page.versions.into_iter().map(|version| (version.key.clone(), version)).collect(), page.continue_after))
    })
}

/// Joins the pages that `fetch` returns for a cursor, each with the next cursor.
pub(crate) fn paged<'a, T: Send + 'a, Page>(fetch: impl Fn(Option<Key>) -> Page + Send + 'a) -> Keys<'a, T>
where
    Page: Future<Output = Result<(Vec<(Key, T)>, Option<Key>), ClientError>> + Send + 'a,
{
    let pages = stream::try_unfold((Some(fetch(None)), fetch), |(page, fetch)| async move {
        let Some(page) = page else { return Ok::<_, ClientError>(None) };
        let (keys, cursor) = page.await?;
        Ok(Some((stream::iter(keys).map(Ok), (cursor.map(|last| fetch(Some(last))), fetch))))
    });
    pages.try_flatten().boxed()
}

/// Returns each key of either stream once, with its value in each.
pub fn merge<'a, A: Send + 'a, B: Send + 'a>(
    left: Keys<'a, A>,
    right: Keys<'a, B>,
) -> Keys<'a, (Option<A>, Option<B>)> {
    // An error has no key, so it sorts first.
    fn key_of<T>(item: &Result<(Key, T), ClientError>) -> Option<Key> {
        item.as_ref().ok().map(|(key, _)| key.clone())
    }
    let merged = stream::try_unfold((left.peekable(), right.peekable()), |(mut left, mut right)| async move {
        let heads = [Pin::new(&mut left).peek().await.map(key_of), Pin::new(&mut right).peek().await.map(key_of)];
        let first = heads.into_iter().flatten().min().flatten();
        let one = Pin::new(&mut left).next_if(|item| key_of(item) == first).await.transpose()?;
        let other = Pin::new(&mut right).next_if(|item| key_of(item) == first).await.transpose()?;
        let values = (one.map(|(_, value)| value), other.map(|(_, value)| value));
        Ok::<_, ClientError>(first.map(|key| ((key, values), (left, right))))
    });
    merged.boxed()
}

/// Runs up to [`CONCURRENT_KEYS`] futures at a time, and returns their results in the order of completion.
///
/// The stream is boxed, because the compiler cannot prove that a future is `Send` while it holds the type of a closure
/// that takes references.
pub(crate) fn concurrently<'a, F>(work: impl IntoIterator<Item = F, IntoIter: Send + 'a>) -> BoxStream<'a, F::Output>
where
    F: Future<Output: Send> + Send + 'a,
{
    stream::iter(work).buffer_unordered(CONCURRENT_KEYS).boxed()
}

/// Groups keys by the number of directories above them, outermost first.
pub(crate) fn by_depth<T>(keys: impl IntoIterator<Item = (Key, T)>) -> Vec<Vec<(Key, T)>> {
    let mut groups: BTreeMap<usize, Vec<_>> = BTreeMap::new();
    for (key, value) in keys {
        let depth = parent_markers(key.as_str()).count();
        groups.entry(depth).or_default().push((key, value));
    }
    groups.into_values().collect()
}

/// Returns batches in which each marker precedes the keys below it, and no database precedes its journals.
pub(crate) fn parents_first<'a, T: Send + 'a>(keys: Keys<'a, T>) -> Batches<'a, T> {
    let pages = pages_with_delay(keys, |key| !is_marker(key));
    pages.map_ok(|page| stream::iter(by_depth(page)).map(Ok)).try_flatten().boxed()
}

/// Returns batches in which each marker follows the keys below it.
pub fn children_first<'a, T: Send + 'a>(keys: Keys<'a, T>) -> Batches<'a, T> {
    let pages = pages_with_delay(keys, is_marker);
    pages.map_ok(|page| stream::iter(by_depth(page).into_iter().rev()).map(Ok)).try_flatten().boxed()
}

/// Returns pages in which each key that `waits` is delayed until all keys that begin with it have been listed.
fn pages_with_delay<'a, T: Send + 'a>(keys: Keys<'a, T>, waits: fn(&Key) -> bool) -> Batches<'a, T> {
    let mut pending: Vec<(Key, T)> = Vec::new();
    let delayed = pages(keys).chain(stream::iter([Ok(Vec::new())])).map_ok(move |page| {
        // Only the starts of a page's last key can continue on the next page.
        let last = page.last().map_or_default(|(key, _)| key.to_string());
        pending.extend(page);
        let is_open = |key: &Key| waits(key) && last.starts_with(key.as_str());
        pending.extract_if(.., |(key, _)| !is_open(key)).collect()
    });
    delayed.boxed()
}

/// Returns batches in key order.
pub fn pages<'a, T: Send + 'a>(keys: Keys<'a, T>) -> Batches<'a, T> {
    keys.try_chunks(PAGE_KEYS as usize).map_err(|failed| failed.1).boxed()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashMap};

    use futures_util::{StreamExt, TryStreamExt, stream};

    use super::{ClientError, Key, Keys, PAGE_KEYS, children_first, merge, parent_markers, parents_first};

    fn keys<'a>(names: impl Iterator<Item = &'a str> + Send + 'a) -> Keys<'a, ()> {
        stream::iter(names.map(|name| Ok((Key::try_from(name).unwrap(), ())))).boxed()
    }

    #[tokio::test]
    async fn failed_listing_is_not_mistaken_for_missing_keys() {
        let error = ClientError::InvalidRequest { why: String::new() };
        let failing = keys("b c".split(' ')).chain(stream::iter([Err(error.clone())])).boxed();
        let merged: Vec<_> = merge(keys("a c d".split(' ')), failing).map_ok(|(_, values)| values).collect().await;
        assert_eq!(merged, [Ok((Some(()), None)), Ok((None, Some(()))), Ok((Some(()), Some(()))), Err(error)]);
    }

    #[tokio::test]
    async fn database_waits_for_its_journal_on_the_next_page() {
        let names: Vec<String> = (1..PAGE_KEYS).map(|number| format!("a{number:04}")).collect();
        let all = keys(names.iter().map(String::as_str).chain(["db", "db-wal", "e"]));
        let batches: Vec<_> = parents_first(all).try_collect().await.unwrap();
        let place = |name| batches.iter().position(|batch| batch.iter().any(|(key, ())| key.as_str() == name)).unwrap();
        assert_eq!(["a0001", "db", "db-wal"].map(place), [0, 1, 1]);
    }

    #[tokio::test]
    async fn markers_are_ordered_across_pages() {
        let path = |number: u32| ["a/".to_owned(), format!("a/{}/", number % 7), format!("a/{}/{number}", number % 7)];
        let names: BTreeSet<String> = (0..2500).flat_map(path).collect();
        let all = || keys(names.iter().map(String::as_str));
        for (batches, direction) in [(parents_first(all()), 1), (children_first(all()), -1)] {
            let batches: Vec<_> = batches.try_collect().await.unwrap();
            let mut places = HashMap::new();
            for (place, batch) in (0_i32..).zip(&batches) {
                places.extend(batch.iter().map(|(key, ())| (key.as_str(), place * direction)));
            }
            assert_eq!(places.len(), names.len());
            for (key, ()) in batches.iter().flatten() {
                assert!(parent_markers(key.as_str()).all(|marker| places[marker] < places[key.as_str()]), "{key}");
            }
        }
    }
}
