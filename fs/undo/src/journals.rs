//! The journals of SQLite databases. SQLite applies any journal that it finds beside a database, so one from another
//! moment destroys data.

use cairn_client::{Client, ClientError, KeyVersion};
use cairn_proto::records::Key;
use cairn_proto::wire::VersionEnd;

use crate::parents::{Span, span_of};
use crate::states::Comparison;

/// The rollback journal. Its deletion commits a transaction.
pub(crate) const ROLLBACK_SUFFIX: &str = "-journal";
const SUFFIXES: [&str; 3] = [ROLLBACK_SUFFIX, "-wal", "-shm"];
const MAGIC: &[u8; MAGIC_BYTES as usize] = b"SQLite format 3\0";
const MAGIC_BYTES: u32 = 16;
/// The smallest page size, of which the size of each database is a multiple.
const PAGE_BYTES: u64 = 512;

/// Returns the key of the database to which a journal named `key` would belong.
pub(crate) fn database_of(key: &Key) -> Option<Key> {
    let name = SUFFIXES.iter().find_map(|suffix| key.as_str().strip_suffix(suffix))?;
    Key::try_from(name).ok().filter(|_| !name.ends_with('/'))
}

/// Returns the keys that the journals of `database` would have.
pub(crate) fn journals_of(database: &Key) -> impl Iterator<Item = Key> {
    SUFFIXES.iter().filter_map(move |suffix| Key::try_from(format!("{database}{suffix}")).ok())
}

/// Returns the versions of `key`, newest first, if it is or was a database. Otherwise returns none.
pub(crate) async fn database_versions(client: &Client, key: &Key) -> Result<Vec<KeyVersion>, ClientError> {
    let versions = match client.versions(key).await {
        Err(ClientError::AccessDenied { .. }) => Vec::new(),
        versions => versions?,
    };
    let has_pages = |size: u64| size > 0 && size.is_multiple_of(PAGE_BYTES);
    let Some(sample) = versions.iter().find(|version| has_pages(version.entry.entry.size_bytes)) else {
        return Ok(Vec::new());
    };
    let start = client.read_version((key, sample.entry.entry), 0, MAGIC_BYTES).await;
    // An unreadable file may be a database, and must not prevent the return of the others.
    Ok(if start.is_ok_and(|start| *start != *MAGIC) { Vec::new() } else { versions })
}

/// Returns whether `key`, as it was during `span`, is a journal that does not fit its database. With `is_one_state`, a
/// missing database returns as it was during `span`, and otherwise in its last version.
pub(crate) async fn is_stale_journal(
    client: &Client,
    key: &Key,
    span: &Span,
    is_one_state: bool,
) -> Result<bool, ClientError> {
    let Some(database) = database_of(key) else { return Ok(false) };
    let versions = database_versions(client, &database).await?;
    let Some(newest) = versions.first() else { return Ok(false) };
    if is_one_state && newest.until_index.is_some() {
        return Ok(false);
    }
    let Some(then) = versions.iter().find(|version| version.since_index < span.end) else { return Ok(true) };
    let end = span_of(then).end;
    let was_pending = then.end == VersionEnd::Deleted && span.start < end && (is_one_state || end <= span.end);
    if key.as_str().ends_with(ROLLBACK_SUFFIX) && !was_pending {
        return Ok(true);
    }
    let [wanted, current] = &[then, newest].map(|version| client.view_at_index(version.since_index));
    Ok(!Comparison { wanted, current }.has_same_contents(&database, &then.entry, &newest.entry).await?)
}
