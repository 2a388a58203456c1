use bytesize::ByteSize;
use cairn_backup::SpecialFile;
use cairn_client::{Client, ClientError, FormerKeys, FoundDirectory, KeyVersion, NamePage, PageDetail, Point, Scope};
use cairn_proto::records::{
    Attributes, DEFAULT_OWNER, DELIMITER, FileKind, Key, KeyEntry, literal_start, prefix_pattern,
};
use cairn_report::{ExitStatus, Failure, precise_time};
use cairn_undo::key_streams::{Keys, former_keys};
use cairn_undo::{DeletedFiles, VERSION_PREFIX};
use clap::Args;
use futures_util::TryStreamExt;
use serde::Serialize;

use crate::arguments::history_point::{AtArguments, parse_point};
use crate::connection::ClusterArguments;
use crate::keys::directory_note::{nothing_deleted, nothing_unfinished};
use crate::names::{Name, Role, resolve_or_here};
use crate::output::{ConsoleReporter, console, mtime};

/// Number of keys per list request.
const LIST_PAGE_SIZE: u32 = 1000;
/// The same if only names are printed.
const NAME_PAGE_SIZE: u32 = 4000;

/// Arguments of `cairn ls`.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
#[command(
    after_help = "Examples:\n  cairn ls\n  cairn ls -l -h 'photos/*'\n  cairn ls -d photos/\n  cairn ls --at 10m\n  cairn ls --deleted --since 1h"
)]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent options")]
pub(crate) struct LsArguments {
    /// A file, a directory, or a pattern (`*`, `?`, `[..]`, `{a,b}`) in which `*` also matches `/` [default: the
    /// working directory in a mount, or else all keys]
    pattern: Option<String>,

    /// Show each directory as one line: the entries of DIR/, those that begin with PREFIX*, or only NAME
    #[arg(short, long, conflicts_with = "deleted")]
    directory: bool,

    /// Also show mode, owner, group, size and modification time
    #[arg(short)]
    long: bool,

    /// With -l, show human-readable sizes
    #[arg(short)]
    human: bool,

    #[command(flatten)]
    at: AtArguments,

    /// List the deleted files that `cairn undelete` would restore; with -l, show the time of the deletion
    #[arg(long, conflicts_with = "at")]
    deleted: bool,

    /// List the files that have an unfinished version whose writer has left; with -l, show that version
    #[arg(long, conflicts_with_all = ["at", "deleted", "directory"])]
    unfinished: bool,

    /// With --deleted, only the files that were deleted after POINT; see --at
    #[arg(long, value_name = "POINT", value_parser = parse_point, requires = "deleted")]
    since: Option<Point>,

    /// Print one JSON object per line
    #[arg(long)]
    json: bool,

    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// One line of `ls --json` output.
#[derive(Debug, Serialize)]
struct ListedKey<'a> {
    key: &'a str,
    size: u64,
    mtime: String,
    uuid: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    symlink: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    special: Option<SpecialFile>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted_at: Option<String>,
    /// The value for `--at` that selects the listed version, if that is an unfinished one.
    #[serde(skip_serializing_if = "Option::is_none")]
    unfinished: Option<String>,
}

/// The line of `ls -d --json` for a subdirectory. It has a time and a blob id only if its marker exists.
#[derive(Debug, Serialize)]
struct ListedDirectory<'a> {
    key: &'a str,
    directory: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    mtime: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    uuid: Option<String>,
}

impl LsArguments {
    pub(crate) fn subject(&self) -> String {
        self.pattern
            .as_ref()
            .map_or_else(|| "ls".to_owned(), |pattern| format!("ls {}", console::name_in_message(pattern)))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let role = if self.directory { Role::Prefix } else { Role::Pattern };
        if self.deleted || self.unfinished {
            self.cluster.allow_route_through_mount();
        }
        let name = resolve_or_here(&mut self.cluster, self.pattern.as_deref(), role).await?;
        self.cluster.with_client("ls", async |client| Box::pin(self.list(client, name)).await).await?;
        Ok(ExitStatus::Done)
    }

    async fn list(&self, client: &Client, name: Name) -> Result<(), Failure> {
        let is_past = self.deleted || self.unfinished || self.at.point().is_some();
        let name = if is_past { name.or_former_path(client).await? } else { name };
        let pattern = name.tree_pattern();
        let found = if self.deleted {
            let deleted = DeletedFiles::new(client, &pattern, self.since.as_ref()).await?;
            self.list_versions(&name, deleted.with_unfinished()).await?
        } else if self.unfinished {
            self.list_versions(&name, former_keys(client, FormerKeys::Abandoned, &pattern)).await?
        } else if self.directory {
            self.list_directory(client, &name).await?
        } else {
            self.list_keys(client, &name, &pattern).await? || self.list_as_directory(client, &name).await?
        };
        console::flush()?;
        match &self.pattern {
            Some(_) if !found && self.deleted => Err(nothing_deleted(client, &pattern).await),
            Some(_) if !found && self.unfinished => Err(nothing_unfinished()),
            Some(given) if !found && !name.is_top() => Err(ClientError::KeyNotFound { key: given.clone() }.into()),
            _ => Ok(()),
        }
    }

    /// Returns the size of a page, and the attributes that the output needs.
    const fn paging(&self) -> (u32, PageDetail) {
        if self.long || self.json {
            (LIST_PAGE_SIZE, PageDetail::Entries)
        } else {
            (NAME_PAGE_SIZE, PageDetail::NamesAfter(0))
        }
    }

    /// Prints the matching keys. Returns false if there are none.
    async fn list_keys(&self, client: &Client, name: &Name, pattern: &str) -> Result<bool, Failure> {
        let (view, mut after, mut found) = (self.at.view(client, literal_start(pattern)).await?, None, false);
        let (limit, detail) = self.paging();
        // Such a pattern matches the directory beside each file that it matches.
        let omits_no_directory = pattern.is_empty() || (pattern.ends_with('*') && !pattern.ends_with(r"\*"));
        loop {
            let NamePage { entries: page, names } = view.list_names(pattern, after.as_ref(), limit, detail).await?;
            let keys: Vec<&Key> = page.keys.iter().map(|(key, _)| key).chain(names.iter().map(|it| &it.key)).collect();
            found |= !keys.is_empty();
            let hidden = name.hidden(&view, &keys, if omits_no_directory { &keys } else { &[] }).await?;
            for (key, stamped) in &page.keys {
                self.print(key, &name.show_listed(key, &hidden), &stamped.entry, None)?;
            }
            for listed in &names {
                console::line(console::name(&name.show_listed(&listed.key, &hidden)))?;
            }
            after = page.continue_after;
            if after.is_none() {
                self.at.check_exact(&view, Scope::Pattern(pattern)).await?;
                return Ok(found);
            }
        }
    }

    /// Prints the keys in the directory `name`, which is no file. Returns false if there are none.
    async fn list_as_directory(&self, client: &Client, name: &Name) -> Result<bool, Failure> {
        let is_unlisted = name.may_be_file() && !name.has_wildcard();
        Ok(is_unlisted && self.list_keys(client, name, &prefix_pattern(name.prefix())).await?)
    }

    /// Prints the keys and subdirectories that `name` selects in one order. Returns false if there are none.
    async fn list_directory(&self, client: &Client, name: &Name) -> Result<bool, Failure> {
        let start = name.text();
        let (view, mut after, mut found) = (self.at.view(client, start).await?, None, false);
        let (limit, detail) = self.paging();
        let is_selected = |key: &Key| {
            name.has_directory_form()
                || (key.as_str() == start && name.may_be_file())
                || (key.as_str() == name.prefix() && name.may_be_directory())
        };
        // The directory's own marker is not one of its entries, unless it has data.
        let is_shown = |key: &Key, size_bytes| {
            is_selected(key) && (key.as_str() != start || !start.ends_with(DELIMITER) || size_bytes > 0)
        };
        loop {
            let NamePage { entries: page, names } =
                view.list_directory_names(start, after.as_ref(), limit, detail).await?;
            let keys = page.keys.iter().map(|(key, _)| key).chain(page.directories.iter().map(|(key, _)| key));
            let mut keys: Vec<&Key> = keys.chain(names.iter().map(|listed| &listed.key)).collect();
            keys.sort_unstable();
            found |= keys.iter().any(|key| is_selected(key));
            let hidden = name.hidden(&view, &keys, &keys).await?;
            let mut directories = page.directories.iter().filter(|(key, _)| is_selected(key)).peekable();
            for (key, stamped) in &page.keys {
                while let Some((marker, directory)) = directories.next_if(|(marker, _)| marker < key) {
                    self.print_directory(name, marker, directory)?;
                }
                if is_shown(key, stamped.entry.size_bytes) {
                    self.print(key, &name.show_listed(key, &hidden), &stamped.entry, None)?;
                }
            }
            directories.try_for_each(|(marker, directory)| self.print_directory(name, marker, directory))?;
            for listed in names.iter().filter(|listed| is_shown(&listed.key, listed.size_bytes)) {
                console::line(console::name(&name.show_listed(&listed.key, &hidden)))?;
            }
            after = page.continue_after.filter(|last| name.has_directory_form() || last.as_str() < name.prefix());
            if after.is_none() {
                let selects = |key: &str| name.has_directory_form() || key == start || key.starts_with(name.prefix());
                self.at.exactness().check_selected(&view, Scope::Directory(start), &selects, &ConsoleReporter).await?;
                return Ok(found);
            }
        }
    }

    fn print_directory(&self, name: &Name, key: &Key, directory: &FoundDirectory) -> Result<(), Failure> {
        let (marker, shown) = (directory.marker.map(|marker| marker.entry), name.show(key.as_str()));
        if self.json {
            let (mtime, uuid) = marker.map(|marker| (mtime(&marker.attributes), marker.blob.to_string())).unzip();
            console::json(&ListedDirectory { key: key.as_str(), directory: true, mtime, uuid })
        } else if self.long {
            console::line(long_directory_line(&shown, marker.as_ref(), self.human))
        } else {
            console::line(console::name(&shown))
        }
    }

    /// Prints the keys of deleted files or unfinished versions. Returns false if there are none.
    async fn list_versions(&self, name: &Name, mut versions: Keys<'_, KeyVersion>) -> Result<bool, Failure> {
        let mut found = false;
        while let Some((key, version)) = versions.try_next().await? {
            found = true;
            self.print(&key, &name.show(key.as_str()), &version.entry.entry, Some(&version))?;
        }
        Ok(found)
    }

    fn print(&self, key: &Key, shown: &str, entry: &KeyEntry, version: Option<&KeyVersion>) -> Result<(), Failure> {
        let deleted_at = version.filter(|_| self.deleted).and_then(|it| it.ended_at_ms).map(precise_time);
        if self.json {
            let unfinished = version.filter(|it| it.unfinished.is_some());
            let unfinished = unfinished.map(|it| format!("{VERSION_PREFIX}{}", it.since_index));
            console::json(&ListedKey { deleted_at, unfinished, ..ListedKey::new(key, entry) })
        } else if self.long {
            console::line(long_line(
                shown,
                entry,
                &deleted_at.unwrap_or_else(|| short_mtime(&entry.attributes)),
                self.human,
            ))
        } else {
            console::line(console::name(shown))
        }
    }
}

impl<'a> ListedKey<'a> {
    fn new(key: &'a Key, entry: &KeyEntry) -> Self {
        Self {
            key: key.as_str(),
            size: entry.size_bytes,
            mtime: mtime(&entry.attributes),
            uuid: entry.blob.to_string(),
            symlink: entry.attributes.is_symlink(),
            special: SpecialFile::of(&entry.attributes),
            deleted_at: None,
            unfinished: None,
        }
    }
}

fn long_line(name: &str, entry: &KeyEntry, time: &str, human: bool) -> String {
    let attributes = &entry.attributes;
    let size =
        if human { ByteSize::b(entry.size_bytes).display().iec().to_string() } else { entry.size_bytes.to_string() };
    let mode = mode_text(attributes.mode);
    let name = console::name(name);
    let [uid, gid] =
        [attributes.uid, attributes.gid].map(|id| if id == DEFAULT_OWNER { "-".to_owned() } else { id.to_string() });
    format!("{mode} {uid:>5} {gid:>5} {size:>12} {time} {name}")
}

/// Formats a subdirectory in the columns of [`long_line`]. Without a marker, it has no attributes to show.
fn long_directory_line(name: &str, marker: Option<&KeyEntry>, human: bool) -> String {
    match marker {
        Some(marker) => format!("d{}", &long_line(name, marker, &short_mtime(&marker.attributes), human)[1..]),
        None => format!("d????????? {0:>5} {0:>5} {0:>12} {0:>10} {0:>9} {1}", "-", console::name(name)),
    }
}

/// Formats the modification time in UTC, without fractions of a second.
fn short_mtime(attributes: &Attributes) -> String {
    let time = mtime(attributes);
    time.split_once('.').map_or(time.as_str(), |(seconds, _)| seconds).trim_end_matches('Z').replace('T', " ") + "Z"
}

/// Formats a mode like `ls -l`, for example `-rw-r--r--`.
fn mode_text(mode: u32) -> String {
    let class = |shift: u32, special: u32, mark: char| {
        let bits = mode >> shift;
        let execute = match (bits & 1 != 0, mode & special != 0) {
            (true, false) => 'x',
            (false, false) => '-',
            (true, true) => mark,
            (false, true) => mark.to_ascii_uppercase(),
        };
        [if bits & 4 != 0 { 'r' } else { '-' }, if bits & 2 != 0 { 'w' } else { '-' }, execute]
    };
    let classes = [class(6, 0o4000, 's'), class(3, 0o2000, 's'), class(0, 0o1000, 't')];
    let kind = match FileKind::of_mode(mode) {
        FileKind::Symlink => 'l',
        FileKind::Fifo => 'p',
        FileKind::Socket => 's',
        _ => '-',
    };
    std::iter::once(kind).chain(classes.into_iter().flatten()).collect()
}

#[cfg(test)]
mod tests {
    use super::{ListedKey, long_line, mode_text, short_mtime};
    use cairn_proto::ids::BlobId;
    use cairn_proto::records::{Attributes, Key, KeyEntry};

    fn entry() -> (Key, KeyEntry) {
        let attributes =
            Attributes { mode: 0o644, uid: 1000, gid: 100, mtime_seconds: 1_700_000_000, mtime_nanoseconds: 42 };
        let entry = KeyEntry {
            blob: BlobId::from_bytes([2; 16]),
            serial: 7,
            size_bytes: 12_345,
            attributes,
            file: 7,
            grown_since: 7,
        };
        (Key::try_from("a b").unwrap(), entry)
    }

    #[test]
    fn json_fields_are_stable() {
        let (key, entry) = entry();
        assert_eq!(
            serde_json::to_string(&ListedKey::new(&key, &entry)).unwrap(),
            r#"{"key":"a b","size":12345,"mtime":"2023-11-14T22:13:20.000000042Z","uuid":"02020202-0202-0202-0202-020202020202"}"#
        );
    }

    #[test]
    fn long_listing_has_the_columns_of_ls() {
        let (key, entry) = entry();
        assert_eq!(
            long_line(key.as_str(), &entry, &short_mtime(&entry.attributes), false),
            "-rw-r--r--  1000   100        12345 2023-11-14 22:13:20Z a b"
        );
        assert!(long_line(key.as_str(), &entry, &short_mtime(&entry.attributes), true).contains(" 12.1 KiB "));
    }

    #[test]
    fn modes_are_formatted_like_ls() {
        assert_eq!(mode_text(0o755), "-rwxr-xr-x");
        assert_eq!(mode_text(0o6711), "-rws--s--x");
        assert_eq!(mode_text(0o1640), "-rw-r----T");
        assert_eq!(mode_text(0o120_777), "lrwxrwxrwx");
        assert_eq!(mode_text(0), "----------");
    }
}
