//! Keeps new names usable in a mount with directories, where a file and a directory cannot share a name.
//!
//! The checks cover only what the user may list. They precede the change, so a concurrent writer can still create both
//! keys; a mount then shows the file under another name.

use cairn_client::{ClientError, CommitOptions, CommitTarget};
use cairn_proto::records::{Attributes, DELIMITER, Key, Precondition, StampedEntry, parent_markers, prefix_pattern};
use cairn_proto::security::Right;
use cairn_s3::for_console::new_attributes;
use serde::{Deserialize, Serialize};

use crate::call::User;
use crate::clock::{now_ms, time_of};
use crate::error::{Code, Error, Result};

const SET_GROUP_ID: u32 = 0o2000;
const GROUP_WRITE: u32 = 0o020;

/// A directory that an action expects to stay where it is. Created again, it would lack its mode and owner.
#[derive(Serialize, Deserialize)]
pub(super) struct Directory {
    pub(super) marker: String,
    file: u64,
    /// Only known to the request that has looked the directory up.
    #[serde(skip)]
    attributes: Option<Attributes>,
}

impl Directory {
    /// Returns the innermost directory above `key` whose marker the user may list. Fails if the marker `seen`, which
    /// the page has shown above `key`, is gone.
    pub(super) async fn above(user: &User, key: &Key, seen: Option<&str>) -> Result<Option<Self>> {
        let markers: Vec<&str> = parent_markers(key.as_str()).collect();
        for marker in markers.into_iter().rev().filter(|marker| user.account.expects(Right::List, marker)) {
            match user.client.view().entry(&Key::try_from(marker)?).await? {
                Some(StampedEntry { entry, .. }) => {
                    return Ok(Some(Self {
                        marker: marker.to_owned(),
                        file: entry.file,
                        attributes: Some(entry.attributes),
                    }));
                }
                None if seen == Some(marker) => return Err(directory_is_gone(marker)),
                None => {}
            }
        }
        Ok(None)
    }

    /// Returns the attributes of the directory, if they are known and it directly contains `key`.
    pub(super) fn as_parent_of(&self, key: &Key) -> Option<Attributes> {
        self.attributes.filter(|_| parent_markers(key.as_str()).last() == Some(self.marker.as_str()))
    }

    /// Returns the marker. Fails if the directory was renamed or deleted.
    pub(super) async fn require(&self, user: &User) -> Result<Key> {
        let marker = Key::try_from(self.marker.as_str())?;
        let found = user.client.view().entry(&marker).await?;
        if found.is_some_and(|it| it.entry.file == self.file) {
            Ok(marker)
        } else {
            Err(directory_is_gone(&self.marker))
        }
    }
}

pub(super) fn directory_is_gone(marker: &str) -> Error {
    Code::Changed.because(format!("the directory {marker:?} was renamed or deleted; reload the page, and start again"))
}

/// Fails if the new file or directory `key` would hide a file or be hidden by a directory. Returns the directories
/// above it that do not exist, the deepest first.
pub(super) async fn check(user: &User, key: &Key) -> Result<Vec<Key>> {
    let name = key.as_str().strip_suffix(DELIMITER);
    if let Some(name) = name {
        check_no_file(user, name).await?;
    } else if has_keys(user, &format!("{key}{DELIMITER}")).await? == Some(true) {
        return Err(is_directory(key));
    }
    let (name, mut missing) = (name.unwrap_or(key.as_str()), Vec::new());
    for (end, _) in name.rmatch_indices(DELIMITER) {
        let directory = &name[..=end];
        if has_keys(user, directory).await? != Some(false) {
            break;
        }
        check_no_file(user, &name[..end]).await?;
        missing.push(Key::try_from(directory)?);
    }
    Ok(missing)
}

/// Runs [`check`], creates the missing directories above `key`, and then runs `change`. Removes them again if it fails.
///
/// Without its marker, a directory has no owner or time, and is no bucket.
pub(super) async fn with_directories<T>(user: &User, key: &Key, change: impl Future<Output = Result<T>>) -> Result<T> {
    let mut created = Vec::new();
    let result = match create_directories(user, key, &mut created).await {
        Ok(()) => Box::pin(change).await,
        Err(error) => Err(error),
    };
    let removable = created.iter().rev().filter(|marker| user.account.expects(Right::Delete, marker.as_str()));
    for marker in removable.filter(|_| result.is_err()) {
        // The user needs the first error. A directory that another writer has filled stays.
        if let Err(error) = user.client.remove_directory(marker).await {
            tracing::warn!(%error, "cannot remove a directory that a failed action has created");
            break;
        }
    }
    result
}

async fn create_directories(user: &User, key: &Key, created: &mut Vec<Key>) -> Result<()> {
    let missing = check(user, key).await?;
    for marker in missing.into_iter().rev().filter(|marker| user.account.expects(Right::Write, marker.as_str())) {
        match create_marker(user, marker.clone()).await {
            Ok(()) => created.push(marker),
            // The files of one directory are uploaded concurrently.
            Err(ClientError::KeyExists { .. }) if user.client.view().entry(&marker).await?.is_some() => {}
            Err(ClientError::KeyExists { .. }) => return Err(is_file(marker.as_str().trim_end_matches(DELIMITER))),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Creates a directory, unless it or a file of its name exists. At the top level it is a bucket.
pub(super) async fn create_marker(user: &User, key: Key) -> std::result::Result<(), ClientError> {
    let mut options = CommitOptions::default();
    options.anchoring.excludes_namesake = true;
    let (writer, precondition) = (user.client.writer(key.clone(), Precondition::Absent, None), Precondition::Absent);
    let target = CommitTarget { attributes: inherited(user, &key, now_ms()).await?, key, precondition, options };
    writer.commit_to(target).await.map(drop)
}

/// Returns the entry of `key`, if it exists and the user may know.
pub(super) async fn visible(user: &User, key: &Key) -> std::result::Result<Option<StampedEntry>, ClientError> {
    if user.account.expects(Right::List, key.as_str()) {
        user.client.view().entry(key).await
    } else if user.account.expects(Right::Read, key.as_str()) {
        Ok(user.client.view().user_attributes(key).await?.map(|(entry, _)| entry))
    } else {
        Ok(None)
    }
}

/// Like [`visible`], but fails if the file is new and a directory has its name. One request answers both.
pub(super) async fn visible_file(user: &User, key: &Key) -> Result<Option<StampedEntry>> {
    let marker = Key::try_from(format!("{key}{DELIMITER}"));
    let Some(marker) = marker.ok().filter(|_| user.account.expects(Right::List, key.as_str())) else {
        return Ok(visible(user, key).await?);
    };
    let found = user.client.view().find_name(&marker).await?;
    if found.file.is_none() && found.directory.is_some() { Err(is_directory(key)) } else { Ok(found.file) }
}

/// Returns the attributes of the new file or directory `key`, with which the users of its directory can change it.
pub(super) async fn inherited(
    user: &User,
    key: &Key,
    modified_ms: u64,
) -> std::result::Result<Attributes, ClientError> {
    let parent = match parent_markers(key.as_str()).last() {
        Some(parent) => visible(user, &Key::try_from(parent)?).await?,
        None => None,
    };
    Ok(inherited_from(parent.map(|parent| parent.entry.attributes), key, modified_ms))
}

/// Like [`inherited`], for a directory with the attributes `parent`.
pub(super) fn inherited_from(parent: Option<Attributes>, key: &Key, modified_ms: u64) -> Attributes {
    let new = new_attributes(key, time_of(modified_ms));
    let Some(Attributes { mode, uid, gid, .. }) = parent else { return new };
    let passed_on = if key.as_str().ends_with(DELIMITER) { SET_GROUP_ID | GROUP_WRITE } else { GROUP_WRITE };
    let shared = if mode & SET_GROUP_ID == 0 { 0 } else { mode & passed_on };
    Attributes { mode: new.mode | shared, uid, gid, ..new }
}

/// Returns whether a key begins with `directory`, or `None` if the user may not know.
async fn has_keys(user: &User, directory: &str) -> Result<Option<bool>> {
    if !user.account.expects(Right::List, directory) {
        return Ok(None);
    }
    // No key can begin with a prefix that exceeds the limit for keys.
    if Key::try_from(directory).is_err() {
        return Ok(Some(false));
    }
    let page = user.client.view().list(&prefix_pattern(directory), None, 1).await?;
    Ok(Some(!page.keys.is_empty()))
}

async fn check_no_file(user: &User, name: &str) -> Result<()> {
    let is_file_name = !name.ends_with(DELIMITER) && user.account.expects(Right::List, name);
    match Key::try_from(name) {
        Ok(key) if is_file_name && user.client.view().entry(&key).await?.is_some() => Err(is_file(name)),
        _ => Ok(()),
    }
}

fn is_directory(key: &Key) -> Error {
    Code::Refused.because(format!("a directory is named {:?}; choose another name", key.as_str()))
}

fn is_file(name: &str) -> Error {
    Code::Refused.because(format!("{name:?} is a file or a link, not a directory; choose another name"))
}
