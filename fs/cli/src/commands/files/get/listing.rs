//! Lists a directory with the file names that a mount shows. No such name is empty, `.` or `..`, contains a `/`, or
//! belongs to two entries.

use cairn_client::{ClientError, KeyView};
use cairn_mount::tree_names::{name_of, shadowed_name_of};
use cairn_proto::records::{DELIMITER, Key, StampedEntry};

/// Number of entries per list request.
const PAGE_ENTRIES: u32 = 1000;

/// One page of a directory.
#[derive(Debug, Default)]
pub(super) struct NamedPage {
    /// The directory's own marker, if it exists and has no data. A marker with data is one of the files.
    pub(super) marker: Option<(Key, StampedEntry)>,
    pub(super) files: Vec<(Key, String)>,
    pub(super) directories: Vec<(Key, String)>,
    pub(super) continue_after: Option<Key>,
}

/// Lists one page of the directory `prefix`, which is empty or ends in `/`.
pub(super) async fn list_named(view: &KeyView, prefix: &str, after: Option<&Key>) -> Result<NamedPage, ClientError> {
    let listed = view.list_directory(prefix, after, PAGE_ENTRIES).await?;
    let mut page = NamedPage { continue_after: listed.continue_after, ..NamedPage::default() };
    for (key, entry) in listed.keys {
        let component = component(prefix, key.as_str())?;
        if component.is_empty() && entry.entry.size_bytes == 0 {
            page.marker = Some((key, entry));
            continue;
        }
        let is_shadowed = match Key::try_from(format!("{key}{DELIMITER}")) {
            _ if component.is_empty() => true,
            // The directory of the same name would be on a later page.
            Ok(directory) if page.continue_after.as_ref().is_some_and(|last| *last < directory) => {
                view.find_name(&directory).await?.directory.is_some()
            }
            Ok(directory) => listed.directories.binary_search_by(|(other, _)| other.cmp(&directory)).is_ok(),
            // A key of the maximum length leaves no room for the `/`.
            Err(_) => false,
        };
        let name = if is_shadowed { shadowed_name_of(component) } else { name_of(component).into_owned() };
        page.files.push((key, name));
    }
    for (key, _) in listed.directories {
        let path = key.as_str().strip_suffix(DELIMITER).unwrap_or(key.as_str());
        let name = name_of(component(prefix, path)?).into_owned();
        page.directories.push((key, name));
    }
    Ok(page)
}

/// Returns the part of `path` after `prefix`. The names become local paths, so the master's response is checked.
fn component<'a>(prefix: &str, path: &'a str) -> Result<&'a str, ClientError> {
    let component = path.strip_prefix(prefix).filter(|component| !component.contains(DELIMITER));
    component.ok_or_else(|| ClientError::protocol("master", format!("{path:?} is not an entry of {prefix:?}")))
}
