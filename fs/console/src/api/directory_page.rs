//! Reads a page of a directory, as far as an access key may see it.

use std::collections::BTreeSet;

use cairn_client::{DirectoryPage, FoundDirectory, KeyView};
use cairn_proto::records::{DELIMITER, Key, UploadKey};
use cairn_proto::security::Right;
use cairn_proto::wire::Grant;

use crate::accounts::Account;
use crate::error::Result;

/// Maximum number of entries in one request to the masters.
pub(super) const PAGE_LIMIT: u16 = 1000;
/// Maximum number of entries of a directory that is sent whole, for the browser to sort. The masters list in key order.
pub(super) const SORTED_LIMIT: usize = 5000;
/// Maximum number of requests for such a directory. The pages of an earlier state can be short.
const SORTED_REQUESTS_LIMIT: usize = 20;

/// Adds the rest of the directory to its `first` page, unless it has more than [`SORTED_LIMIT`] entries.
pub(super) async fn complete(view: &KeyView, account: &Account, start: &str, first: &mut DirectoryPage) -> Result<()> {
    let mut whole = first.clone();
    for _ in 0..SORTED_REQUESTS_LIMIT {
        let Some(after) = &whole.continue_after else {
            *first = whole;
            break;
        };
        let (page, _) = read(view, account, start, Some(after), PAGE_LIMIT).await?;
        whole.keys.extend(page.keys);
        whole.directories.extend(page.directories);
        whole.continue_after = page.continue_after;
        let files = whole.keys.iter().filter(|(key, _)| !key.as_str().ends_with(DELIMITER));
        if files.count() + whole.directories.len() > SORTED_LIMIT {
            break;
        }
    }
    Ok(())
}

/// Lists the names that begin with `start`. If `account` may not list them all, the page has the ways to its grants,
/// and the second result is true.
pub(super) async fn read(
    view: &KeyView,
    account: &Account,
    start: &str,
    after: Option<&Key>,
    limit: u16,
) -> Result<(DirectoryPage, bool)> {
    // An access key that may only write gets an empty page, on which it can upload.
    let ways = ways_to(&account.key.grants, start).or_else(|| account.expects(Right::Write, start).then(Ways::default));
    let ways = ways.filter(|_| !account.expects(Right::List, start));
    let Some(ways) = ways else { return Ok((view.list_directory(start, after, limit.into()).await?, false)) };
    let mut page = DirectoryPage::default();
    for name in ways.names {
        let part = view.list_directory(name, after, limit.into()).await?;
        page.keys.extend(part.keys);
        page.directories.extend(part.directories);
        page.continue_after = part.continue_after;
        if page.continue_after.is_some() {
            break;
        }
    }
    for directory in ways.directories {
        let key = Key::try_from(directory)?;
        if after.is_none_or(|after| key > *after) && page.continue_after.as_ref().is_none_or(|last| key <= *last) {
            page.directories.push((key, FoundDirectory::default()));
        }
    }
    page.directories.sort_by(|one, other| one.0.cmp(&other.0));
    page.directories.dedup_by(|next, first| next.0 == first.0);
    Ok((page, true))
}

/// The entries of a directory that an access key may see although it may not list the directory.
#[derive(Debug, Default, PartialEq, Eq)]
struct Ways<'a> {
    /// The subdirectories that contain a grant.
    directories: BTreeSet<&'a str>,
    /// The starts of names that it may list. None begins with another.
    names: BTreeSet<&'a str>,
}

/// Returns the ways from `start` to the `grants` below it, or `None` if there are none.
fn ways_to<'a>(grants: &'a [Grant], start: &str) -> Option<Ways<'a>> {
    let mut ways = Ways::default();
    for grant in grants.iter().filter(|grant| !grant.prefix.starts_with(UploadKey::ROOT)) {
        match grant.prefix.strip_prefix(start).map(|rest| rest.find(DELIMITER)) {
            Some(Some(end)) => drop(ways.directories.insert(&grant.prefix[..=start.len() + end])),
            Some(None) if grant.list => drop(ways.names.insert(&grant.prefix)),
            _ => {}
        }
    }
    let all = ways.names.clone();
    ways.names.retain(|name| !all.iter().any(|other| other != name && name.starts_with(other)));
    (ways != Ways::default()).then_some(ways)
}

#[cfg(test)]
mod tests {
    use super::{Grant, ways_to};

    #[test]
    fn restricted_key_sees_only_the_ways_to_its_grants() {
        let grants = ["a/b/c/", "a/x", "a/xy", "d/"].map(|prefix| Grant {
            prefix: prefix.to_owned(),
            list: true,
            ..Grant::default()
        });
        let ways =
            |start| ways_to(&grants, start).map(|ways| (Vec::from_iter(ways.directories), Vec::from_iter(ways.names)));
        assert_eq!(ways(""), Some((vec!["a/", "d/"], vec![])));
        assert_eq!(ways("a/"), Some((vec!["a/b/"], vec!["a/x"])));
        assert_eq!(ways("e/"), None);
    }
}
