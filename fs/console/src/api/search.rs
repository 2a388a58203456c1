//! Searches the names below a directory, and sums its sizes. A request reads one page, and the browser continues.

use cairn_client::search::{Position, Usage, Walk};
use cairn_client::{FormerKeys, Scope};
use cairn_proto::records::{DELIMITER, Key, UploadKey, VersionedPoint, prefix_pattern};
use cairn_proto::wire::{ListObjectVersionsRequest, VersionCursor};
use cairn_undo::key_streams::is_marker;
use cairn_undo::{VERSION_PREFIX, exact_point};
use serde_json::{Value, json};

use super::timeline::has_gaps;
use crate::call::{Call, User};
use crate::error::{Code, Result};
use crate::input::{self, required};
use crate::points::At;
use crate::reply::{self, Reply};

/// Maximum number of present files and directories in a response.
const MATCHES_LIMIT: usize = 200;

/// Returns the form in which texts that differ only in their letter case are equal.
fn folded(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    text.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase).collect()
}

/// Returns whether the last name of `key` contains one of `parts`, which are [`folded`].
fn has_in_name(key: &Key, parts: &[String]) -> bool {
    let path = key.as_str().strip_suffix(DELIMITER).unwrap_or(key.as_str());
    let name = folded(path.rsplit(DELIMITER).next().unwrap_or(path));
    !key.as_str().starts_with(UploadKey::ROOT) && parts.iter().any(|part| name.contains(part))
}

fn optional_key(text: Option<String>) -> Result<Option<Key>> {
    Ok(text.map(Key::try_from).transpose()?)
}

/// The result of one request.
struct Page {
    found: Vec<Value>,
    examined: usize,
    next: Option<Position>,
    has_gaps: bool,
}

pub(crate) async fn find(Call { user, input, .. }: Call) -> Reply {
    let [prefix, text, alternative, among, at, after, previous] =
        input.parameters(["prefix", "text", "alternative", "among", "at", "after", "previous"])?;
    let prefix = prefix.unwrap_or_default();
    let parts: Vec<_> = [required("text", text)?].iter().chain(&alternative).map(|text| folded(text)).collect();
    if !prefix.is_empty() {
        input::key(&prefix)?;
    }
    let (at, after) = (At::parse(at.as_deref())?, optional_key(after)?);
    let Page { found, examined, next, has_gaps } = match (among.as_deref(), &at) {
        (None, _) => {
            existing(&user, &prefix, &parts, &at, Position { after, previous: optional_key(previous)? }).await?
        }
        (Some("history"), At::Now) => deleted(&user, &prefix, &parts, after).await?,
        (Some("versions"), At::Now) => delete_markers(&user, &prefix, &parts, after).await?,
        _ => return Err(Code::Invalid.because("among must be history or versions, and excludes at")),
    };
    let next = next.map(|Position { after, previous }| {
        json!({"after": after.as_ref().map(Key::as_str), "previous": previous.as_ref().map(Key::as_str)})
    });
    Ok(reply::json(&json!({"found": found, "examined": examined, "next": next, "has_gaps": has_gaps})))
}

async fn existing(user: &User, prefix: &str, parts: &[String], at: &At, position: Position) -> Result<Page> {
    let view = user.view(prefix, at).await?;
    let has_gaps = position.after.is_none() && has_gaps(&view, Scope::Pattern(&prefix_pattern(prefix))).await?;
    let mut walk = Walk::new(&view, prefix, position);
    let listed = walk.next_page().await?.unwrap_or_default();
    let mut page = Page { found: Vec::new(), examined: listed.len(), next: walk.position().cloned(), has_gaps };
    for (number, found) in (1..).zip(listed).filter(|(_, found)| has_in_name(&found.key, parts)) {
        page.found.push(match found.entry {
            Some(file) if !found.is_directory() => reply::file(&found.key, &file.entry),
            marker => {
                json!({
                    "key": found.key.as_str(),
                    "blob": marker.map(|it| it.entry.blob.to_string()),
                    "modified_ms": marker.map(|it| reply::modified_ms(&it.entry.attributes)),
                })
            }
        });
        if page.found.len() == MATCHES_LIMIT && number < page.examined {
            let last = Some(found.key);
            return Ok(Page { examined: number, next: Some(Position { after: last.clone(), previous: last }), ..page });
        }
    }
    Ok(page)
}

/// Searches the files and directories that `cairn ls --deleted` lists.
async fn deleted(user: &User, prefix: &str, parts: &[String], after: Option<Key>) -> Result<Page> {
    let page = user.client.former_keys(FormerKeys::DeletedAfter(0), &prefix_pattern(prefix), after.as_ref()).await?;
    let found = page.versions.iter().filter(|last| has_in_name(&last.key, parts)).map(|last| {
        json!({
            "key": last.key.as_str(),
            "size": (!is_marker(&last.key)).then_some(last.entry.entry.size_bytes),
            "deleted_ms": last.ended_at_ms,
            "at": (!is_marker(&last.key)).then(|| format!("{VERSION_PREFIX}{}", last.since_index)),
        })
    });
    let next = page.continue_after.map(|last| Position { after: Some(last), previous: None });
    Ok(Page { found: found.collect(), examined: page.versions.len(), next, has_gaps: false })
}

/// Searches the deleted files that buckets keep as versions, which outlast the history.
async fn delete_markers(user: &User, prefix: &str, parts: &[String], after: Option<Key>) -> Result<Page> {
    // The latest version of a key is listed first, so the others are skipped.
    let start_after = after.map(|key| VersionCursor { key: key.to_string(), version_id: 0 });
    let request =
        ListObjectVersionsRequest { prefix: prefix.to_owned(), only_recorded: true, start_after, ..Default::default() };
    let page = user.client.list_object_versions(request).await?;
    let markers = page.versions.iter().filter(|it| it.version.is_latest && it.version.is_delete_marker);
    let found = markers.filter(|marker| !is_marker(&marker.key) && has_in_name(&marker.key, parts));
    let found = found.map(|marker| {
        let deleted_ms = marker.version.created_at_ms;
        let before = VersionedPoint { at_ms: deleted_ms.saturating_sub(1) };
        json!({"key": marker.key.as_str(), "deleted_ms": deleted_ms, "at": exact_point(before.index())})
    });
    let next = optional_key(page.continue_after.map(|last| last.key))?;
    let next = next.map(|last| Position { after: Some(last), previous: None });
    Ok(Page { found: found.collect(), examined: page.versions.len(), next, has_gaps: false })
}

/// Sums one page of a directory as `cairn du` does.
pub(crate) async fn sum(Call { user, input, .. }: Call) -> Reply {
    let [prefix, at, after] = input.parameters(["prefix", "at", "after"])?;
    let (prefix, after) = (input::directory_key(&required("prefix", prefix)?)?, optional_key(after)?);
    let view = user.view(prefix.as_str(), &At::parse(at.as_deref())?).await?;
    let has_gaps = after.is_none() && has_gaps(&view, Scope::Pattern(&prefix_pattern(prefix.as_str()))).await?;
    let mut walk = Walk::new(&view, prefix.as_str(), Position { after, previous: None });
    let (mut usage, mut files) = (Usage::default(), 0_u64);
    for found in walk.next_page().await?.unwrap_or_default() {
        usage.add(&found);
        files += u64::from(!found.is_directory());
    }
    let next = walk.position().and_then(|position| position.after.as_ref()).map(Key::as_str);
    Ok(reply::json(&json!({"files": files, "bytes": usage.bytes, "next": next, "has_gaps": has_gaps})))
}

#[cfg(test)]
mod tests {
    use super::{Key, folded, has_in_name};

    #[test]
    fn any_part_of_the_last_name_matches_in_any_case() {
        let matches = |(key, text): (&str, &str)| has_in_name(&Key::try_from(key).unwrap(), &[folded(text)]);
        let equal = [("a/2025 Invoice dentist.pdf", "E DENT"), ("Straße/", "STRASSE"), ("ΟΔΟΣ", "ος"), ("a*[", "*[")];
        assert_eq!(equal.map(matches), [true; 4]);
        assert_eq!([("dentist/a", "dentist"), ("abc", "a*c"), (".s3/parts/", "parts")].map(matches), [false; 3]);
    }
}
