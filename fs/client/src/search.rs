//! Walks the files and directories below a prefix, for searches and sums. Each page costs one request.

#![allow(missing_docs, reason = "the module is not part of the public API")]

use std::collections::VecDeque;

use cairn_proto::records::{DELIMITER, Key, StampedEntry, UploadKey, UserAttributes, parent_markers, prefix_pattern};
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;

use crate::error::ClientError;
use crate::keys::KeyView;
use crate::responses::{checked_entry, optional_key};

/// Number of keys in one request.
const PAGE_KEYS: u32 = 10_000;

/// A file or a directory.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Found {
    pub key: Key,
    /// `None` for a directory that has no marker.
    pub entry: Option<StampedEntry>,
    /// Empty unless the walk is [`Walk::only_with_user_attributes`].
    pub user_attributes: UserAttributes,
}

impl Found {
    #[must_use]
    pub fn is_directory(&self) -> bool {
        self.key.as_str().ends_with(DELIMITER)
    }

    /// Returns whether the key belongs to an unfinished S3 upload. It takes space, but is no file.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        UploadKey::parse(self.key.as_str()).is_some()
    }

    /// Returns the key without a directory's final `/`.
    #[must_use]
    pub fn path(&self) -> &str {
        self.key.as_str().strip_suffix(DELIMITER).unwrap_or(self.key.as_str())
    }

    /// Returns the last part of the path.
    #[must_use]
    pub fn name(&self) -> &str {
        self.path().rsplit(DELIMITER).next().unwrap_or_default()
    }
}

/// The place at which a walk continues. The default is its start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct Position {
    /// The last key that the masters have examined.
    pub after: Option<Key>,
    /// The last file or directory that was returned. So were all directories above it.
    pub previous: Option<Key>,
}

/// Everything below a prefix, in key order. A directory precedes its contents, and `prefix` itself comes first.
#[derive(Debug)]
#[doc(hidden)]
pub struct Walk {
    view: KeyView,
    prefix: String,
    /// `None` after the last page.
    position: Option<Position>,
    only_with_user_attributes: bool,
    max_depth: Option<usize>,
}

impl Walk {
    #[must_use]
    pub fn new(view: &KeyView, prefix: &str, position: Position) -> Self {
        let (view, prefix, position) = (view.clone(), prefix.to_owned(), Some(position));
        Self { view, prefix, position, only_with_user_attributes: false, max_depth: None }
    }

    /// Limits the walk to the keys that have extended attributes, and returns those. That needs the read right.
    #[must_use]
    pub fn only_with_user_attributes(self) -> Self {
        Self { only_with_user_attributes: true, ..self }
    }

    /// Lets the walk skip keys that are more than `max_depth` levels below the prefix. It still returns some.
    #[must_use]
    pub fn skipping_below(self, max_depth: Option<usize>) -> Self {
        Self { max_depth, ..self }
    }

    /// Returns the place of the next page, or `None` after the last.
    #[must_use]
    pub fn position(&self) -> Option<&Position> {
        self.position.as_ref()
    }

    /// Returns the next page, which may be empty, or `None` after the last.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Found>>, ClientError> {
        let Some(Position { after, mut previous }) = self.position.clone() else { return Ok(None) };
        let (response, mut page) = (self.list(after.as_ref()).await?, Vec::new());
        for wire::ListedKey { key, mut entry } in response.keys {
            let with_attributes = entry.as_mut().filter(|_| self.only_with_user_attributes);
            let user_attributes = with_attributes.map(UserAttributes::take_from).transpose();
            let user_attributes = user_attributes.map_err(ClientError::invalid_response)?.unwrap_or_default();
            let (key, entry) = checked_entry(&key, entry)?;
            let found = Found { key, entry: Some(entry), user_attributes };
            if !found.is_internal() && !self.only_with_user_attributes {
                for marker in new_parents(&self.prefix, previous.as_ref(), &found.key) {
                    page.push(Found {
                        key: marker.try_into()?,
                        entry: None,
                        user_attributes: UserAttributes::default(),
                    });
                }
                previous = Some(found.key.clone());
            }
            page.push(found);
        }
        let after = optional_key(response.continue_after)?;
        self.position = after.map(|after| Position { after: Some(self.skip(after, previous.as_ref())), previous });
        Ok(Some(page))
    }

    async fn list(&self, after: Option<&Key>) -> Result<wire::ListResponse, ClientError> {
        self.view.check_covers(&self.prefix)?;
        let connection = &self.view.client.connection;
        let request = wire::ListRequest {
            at_index: self.view.index.unwrap_or(0),
            only_with_user_attributes: self.only_with_user_attributes,
            ..connection.list_request(&prefix_pattern(&self.prefix), after, PAGE_KEYS)
        };
        let response = connection.overview("list keys", MetadataClient::LIST, request).await?;
        connection.open_segments.observe_index(response.applied_index);
        Ok(response)
    }

    /// Moves a cursor to the end of the deepest wanted directory that contains `previous`.
    fn skip(&self, after: Key, previous: Option<&Key>) -> Key {
        let end = previous.zip(self.max_depth).and_then(|(previous, depth)| {
            let mut directories = parent_markers(previous.as_str()).filter(|marker| marker.len() > self.prefix.len());
            Key::try_from(format!("{}{}", directories.nth(depth.max(1) - 1)?, char::MAX)).ok()
        });
        end.filter(|end| *end > after).unwrap_or(after)
    }
}

/// Returns the directories from `prefix` down to `key` that are not above `previous`, and are not `previous` itself.
fn new_parents<'a>(prefix: &'a str, previous: Option<&'a Key>, key: &'a Key) -> impl Iterator<Item = &'a str> {
    let is_new = move |marker: &&str| previous.is_none_or(|previous| !previous.as_str().starts_with(marker));
    parent_markers(key.as_str()).filter(move |marker| marker.len() >= prefix.len()).filter(is_new)
}

/// The walk of an earlier state, with which a walk of a later one is compared.
#[derive(Debug)]
#[doc(hidden)]
pub struct Baseline {
    walk: Walk,
    page: VecDeque<Found>,
}

impl Baseline {
    #[must_use]
    pub fn new(walk: Walk) -> Self {
        Self { walk, page: VecDeque::new() }
    }

    /// Returns whether `later` is new, or has another change time. The keys of the calls must ascend.
    pub async fn has_changed(&mut self, later: &Found) -> Result<bool, ClientError> {
        let version = |found: &Found| found.entry.map(|stamped| (stamped.entry.file, stamped.changed));
        loop {
            match self.page.front() {
                Some(earlier) if earlier.key < later.key => drop(self.page.pop_front()),
                Some(earlier) => return Ok(earlier.key != later.key || version(earlier) != version(later)),
                None => match self.walk.next_page().await? {
                    Some(page) => self.page = page.into(),
                    None => return Ok(true),
                },
            }
        }
    }
}

/// The number of some keys, and their size without holes, as a quota counts them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct Usage {
    pub keys: u64,
    pub bytes: u64,
}

impl Usage {
    pub fn add(&mut self, found: &Found) {
        if let Some(entry) = &found.entry {
            self.keys += 1;
            self.bytes = self.bytes.saturating_add(entry.stored_bytes());
        }
    }
}

#[test]
fn each_directory_without_a_marker_is_new_once() {
    let new = |prefix, previous: &str, key: &str| {
        let (previous, key) = (Key::try_from(previous).ok(), Key::try_from(key).unwrap());
        new_parents(prefix, previous.as_ref(), &key).collect::<Vec<_>>().join(" ")
    };
    assert_eq!([new("", "", "a/b/c"), new("a/b/", "", "a/b/c"), new("", "a.b", "a/b/")], ["a/ a/b/", "a/b/", "a/"]);
    assert_eq!([new("", "a/", "a/b/c"), new("", "a/b/a", "a/b/c"), new("", "a/b", "a/b/c")], ["a/b/", "", "a/b/"]);
}
