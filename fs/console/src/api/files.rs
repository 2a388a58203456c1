//! Lists, describes, renames and deletes files and directories.

use cairn_client::{ClientError, DirectoryChange, NameChange, NameChangeKind, Point, Scope};
use cairn_proto::records::{
    DEFAULT_OWNER, DELIMITER, Key, Precondition, StampedEntry, UploadKey, bucket_of, prefix_pattern,
};
use cairn_report::Failure;
use cairn_undo::exact_point;
use cairn_undo::object_versions::VersionsOf;
use futures_util::TryFutureExt;
use serde::Deserialize;
use serde_json::{Value, json};

use super::buckets::{self, versioning_name};
use super::timeline::has_gaps;
use super::{directory_page, paths, share};
use crate::call::{Call, User};
use crate::error::{Code, Error, Result, changed};
use crate::input::{self, required};
use crate::points::At;
use crate::reply::{self, Reply};

const DEFAULT_PAGE: u16 = 200;
/// The number of keys that one request deletes, roughly. No key has more markers above it, so each request deletes some.
const DELETION_PAGE: u32 = 1024;

pub(crate) async fn list(Call { user, input, .. }: Call) -> Reply {
    let [prefix, filter, after, at_text, limit, whole] =
        input.parameters(["prefix", "filter", "after", "at", "limit", "whole"])?;
    let wants_whole = whole.map_or(Ok(false), |whole| input::parsed("whole", &whole))? && after.is_none();
    let prefix = prefix.unwrap_or_default();
    if !prefix.is_empty() {
        input::directory_key(&prefix)?;
    }
    let start = format!("{prefix}{}", filter.unwrap_or_default());
    if !start.is_empty() {
        input::key(&start)?;
    }
    let (limit, at) = (input::limit(limit, DEFAULT_PAGE, directory_page::PAGE_LIMIT)?, At::parse(at_text.as_deref())?);
    let (after, view) = (after.map(Key::try_from).transpose()?, user.view(&start, &at).await?);
    // A snapshot keeps its name, because that limits it to its prefix.
    let at_text = if matches!(at, At::Past(Point::Snapshot(_))) { at_text } else { view.index().map(exact_point) };
    let (mut page, partial) = directory_page::read(&view, &user.account, &start, after.as_ref(), limit).await?;
    if wants_whole {
        directory_page::complete(&view, &user.account, &start, &mut page).await?;
    }
    let directories = page.directories.iter().filter(|(key, _)| key.as_str() != UploadKey::ROOT).map(|(key, found)| {
        json!({
            "key": key.as_str(),
            "blob": found.marker.map(|it| it.entry.blob.to_string()),
            "modified_ms": found.marker.map(|it| reply::modified_ms(&it.entry.attributes)),
        })
    });
    let files = page.keys.iter().filter(|(key, _)| !key.as_str().ends_with(DELIMITER));
    let bucket = buckets::containing(&user, &prefix).await?;
    let has_gaps = !partial && has_gaps(&view, Scope::Directory(&start)).await?;
    Ok(reply::json(&json!({
        "directories": directories.collect::<Value>(),
        "files": files.map(|(key, file)| reply::file(key, &file.entry)).collect::<Value>(),
        "next": page.continue_after.as_ref().map(Key::as_str),
        "sorted_limit": directory_page::SORTED_LIMIT,
        "at": at_text,
        "partial": partial,
        "has_gaps": has_gaps,
        "has_marker": page.keys.iter().any(|(key, _)| key.as_str() == prefix),
        "versioning": bucket.as_ref().and_then(|bucket| bucket.versioning).map(|it| versioning_name(it.mode)),
        "bucket": bucket.map(|bucket| bucket.name),
    })))
}

pub(crate) async fn describe(Call { shared, user, input, .. }: Call) -> Reply {
    let [key, at_text] = input.parameters(["key", "at"])?;
    let (key, at) = (input::file_key(&required("key", key)?)?, At::parse(at_text.as_deref())?);
    let entry = *user.open(&key, &at).await?.entry();
    let obstacle = share::obstacle(&shared, &key, &entry).await?;
    let (mut file, attributes) = (reply::file(&key, &entry), entry.attributes);
    file["at"] = at_text.into();
    file["mode"] = (attributes.mode & 0o7777).into();
    for (name, id) in [("uid", attributes.uid), ("gid", attributes.gid)] {
        file[name] = (id != DEFAULT_OWNER).then_some(id).into();
    }
    file["shareable"] = (at == At::Now && obstacle.is_none()).into();
    file["share_obstacle"] = obstacle.into();
    Ok(reply::json(&file))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewDirectory {
    key: String,
    /// The marker of a directory above the new one that the page has seen.
    inside: Option<String>,
}

pub(crate) async fn create_directory(Call { user, mut input, .. }: Call) -> Reply {
    let NewDirectory { key, inside } = input.document().await?;
    let key = input::directory_key(&key)?;
    paths::Directory::above(&user, &key, inside.as_deref()).await?;
    paths::with_directories(&user, &key, Box::pin(paths::create_marker(&user, key.clone())).err_into()).await?;
    Ok(reply::done())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rename {
    from: String,
    to: String,
    blob: Option<String>,
}

pub(crate) async fn rename(Call { user, mut input, .. }: Call) -> Reply {
    let Rename { from, to, blob } = input.document().await?;
    if from.ends_with(DELIMITER) {
        let (from, to) = (input::directory_key(&from)?, input::directory_key(&to)?);
        if to.as_str().starts_with(from.as_str()) {
            return Err(Code::Invalid.because("a directory cannot move into itself; choose another path"));
        }
        check_directory(&user, &from, blob.as_deref()).await?;
        let rename = async {
            match user.client.rename_directory_into(&from, &to, true, None).await? {
                DirectoryChange::Done => Ok(reply::done()),
                DirectoryChange::NotEmpty => Err(Code::Exists.because("a directory has that name; choose another one")),
                DirectoryChange::TooLarge => Err(Failure::DirectoryTooLarge.into()),
            }
        };
        return paths::with_directories(&user, &to, rename).await;
    }
    let (from, to, shown) =
        (input::file_key(&from)?, input::file_key(&to)?, input::parsed("blob", &required("blob", blob)?)?);
    // A rename has no condition on its source. A write after this check moves with the file, so nothing is lost.
    if user.open(&from, &At::Now).await?.entry().blob != shown {
        return Err(changed());
    }
    paths::with_directories(&user, &to, user.client.rename_into(&from, &to, true, None).err_into()).await?;
    Ok(reply::done())
}

/// Fails unless the marker of `directory` has the blob that was `shown`. A directory without a marker has none.
async fn check_directory(user: &User, directory: &Key, shown: Option<&str>) -> Result<()> {
    let Some(shown) = input::blob(shown)? else { return Ok(()) };
    match user.client.view().entry(directory).await? {
        Some(marker) if marker.entry.blob == shown => Ok(()),
        Some(_) => {
            Err(Code::Changed.because("another directory has this name now; reload the page, and check it first"))
        }
        None => Err(directory_is_gone()),
    }
}

fn directory_is_gone() -> Error {
    Code::NotFound.because("the directory was renamed or deleted since it was shown; reload the page")
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Deletion {
    key: String,
    blob: Option<String>,
}

pub(crate) async fn delete(Call { user, mut input, .. }: Call) -> Reply {
    let Deletion { key, blob } = input.document().await?;
    let (deleted, done) = if key.ends_with(DELIMITER) {
        let directory = input::directory_key(&key)?;
        check_directory(&user, &directory, blob.as_deref()).await?;
        let mut deleted = 0;
        let done = delete_page(&user, &directory, &mut deleted).await;
        (deleted, done.map_err(|error| Error { deleted: Some(deleted), ..error })?)
    } else {
        let shown = input::parsed("blob", &required("blob", blob)?)?;
        user.client.delete(&input::file_key(&key)?, Precondition::Blob(shown)).await?;
        (1, true)
    };
    Ok(reply::json(&json!({"deleted": deleted, "done": done})))
}

/// Deletes the first keys of a directory. Counts them even if it fails. Returns whether the directory is gone.
///
/// A directory without its marker is open to all users of a mount, so a marker is deleted only after its contents.
async fn delete_page(user: &User, directory: &Key, deleted: &mut usize) -> Result<bool> {
    let (pattern, mut keys, mut after) = (prefix_pattern(directory.as_str()), Vec::new(), None);
    // The masters may return shorter pages.
    loop {
        let page = user.client.view().list(&pattern, after.as_ref(), DELETION_PAGE / 2).await?;
        keys.extend(page.keys);
        after = page.continue_after;
        if after.is_none() || keys.len() >= DELETION_PAGE as usize {
            break;
        }
    }
    if keys.is_empty() {
        return Err(directory_is_gone());
    }
    let is_marker = |(key, file): &(Key, StampedEntry)| key.as_str().ends_with(DELIMITER) && file.entry.size_bytes == 0;
    let (mut markers, files): (Vec<_>, Vec<_>) = keys.into_iter().partition(is_marker);
    markers.retain(|(marker, _)| after.as_ref().is_none_or(|last| !last.as_str().starts_with(marker.as_str())));
    let deletion = |(key, file): (Key, StampedEntry)| NameChange {
        kind: NameChangeKind::Delete(key),
        file: file.entry.file,
        serial: file.entry.serial,
    };
    let mut failure = None;
    for result in user.client.change_names(&files.into_iter().map(deletion).collect::<Vec<_>>()).await {
        match result {
            Ok(()) => *deleted += 1,
            Err(ClientError::KeyNotFound { .. }) => {}
            Err(ClientError::KeyChanged { key }) => failure = failure.or_else(|| Some(is_in_use(&key))),
            Err(error) => failure = failure.or_else(|| Some(error.into())),
        }
    }
    failure.map_or(Ok(()), Err)?;
    for (marker, _) in markers.iter().rev() {
        match user.client.remove_directory(marker).await {
            Ok(DirectoryChange::Done) => *deleted += 1,
            Ok(_) => return Err(why_it_stays(user, marker.as_str()).await?),
            Err(ClientError::KeyNotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(after.is_none())
}

async fn why_it_stays(user: &User, marker: &str) -> Result<Error> {
    if bucket_of(marker) != Some(marker) || !VersionsOf::Prefix(marker).exist(&user.client).await? {
        return Ok(is_in_use(marker));
    }
    Ok(Code::Refused
        .because("the bucket stays, because it keeps the deleted files as versions; cairn rm -r --purge destroys them"))
}

fn is_in_use(key: &str) -> Error {
    Code::Changed
        .because(format!("{key:?} was written during the deletion, and stays; stop its writer, and delete again"))
}
