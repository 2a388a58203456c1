//! Lists the members of the ZIP of a selection.

use std::collections::HashSet;

use cairn_client::search::{Position, Walk};
use cairn_client::{KeyView, Scope};
use cairn_proto::records::{DELIMITER, Key, KeyEntry, prefix_pattern};
use cairn_undo::Exactness;
use cairn_undo::key_streams::{entries, is_marker};
use futures_util::TryStreamExt;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;

use super::directory_page;
use crate::call::{Shared, User};
use crate::error::{Code, Error, Result};
use crate::input;
use crate::messages::Messages;
use crate::zip::{self, Member};

/// Maximum number of selected entries, which is that of a page. Their tags must fit into a URL.
const SELECTION_LIMIT: usize = 200;
const TAG_BYTES: usize = 8;
/// Maximum number of keys between the first and the last selected result of a search.
const WALKED_LIMIT: usize = 1_000_000;
/// Maximum number of files and directories in an archive. Their names stay in memory until its end.
const MEMBERS_LIMIT: usize = 100_000;
/// The memory of a member besides the copies of its key, roughly.
const MEMBER_BYTES: usize = 300;
const KEY_COPIES: usize = 5;

/// Entries of one directory, or results of a search below it, in a form that fits into a URL whatever their names are.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    /// The lowest key.
    first: String,
    /// The hashes of the other keys, in Base64.
    tags: String,
    pub(super) at: Option<String>,
    /// Whether the user accepts files whose exact state is no longer known. Other tickets omit the field, so that
    /// gateways of 0.7.0 accept them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    inexact: bool,
    /// For the results of a search: the length of their common directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    found_below: Option<usize>,
}

fn tag_of(key: &str) -> Vec<u8> {
    digest(&SHA256, key.as_bytes()).as_ref()[..TAG_BYTES].to_vec()
}

fn directory_of(key: &str) -> &str {
    let name = key.strip_suffix(DELIMITER).unwrap_or(key);
    name.rfind(DELIMITER).map_or("", |end| &key[..=end])
}

fn is_gone() -> Error {
    Code::NotFound.because("a selected file or directory no longer exists; reload the page")
}

impl Selection {
    pub(super) fn new(
        directory: &str,
        names: &[String],
        at: Option<String>,
        inexact: bool,
        found: bool,
    ) -> Result<Self> {
        let mut keys: Vec<_> = names.iter().map(|name| format!("{directory}{name}")).collect();
        keys.sort_unstable();
        keys.dedup_by(|later, first| later == first || first.ends_with(DELIMITER) && later.starts_with(&**first));
        let is_inside = |key: &String| {
            let is_below = found && key != directory && (directory.is_empty() || directory.ends_with(DELIMITER));
            is_below || directory_of(key) == directory
        };
        if !(1..=SELECTION_LIMIT).contains(&keys.len()) || !keys.iter().all(is_inside) {
            return Err(Code::Invalid.because(format!("select 1 to {SELECTION_LIMIT} entries of one directory")));
        }
        let found_below = found.then_some(directory.len());
        let first = keys.remove(0);
        let tags: Vec<u8> = keys.iter().flat_map(|key| tag_of(key)).collect();
        Ok(Self { first, tags: base64_simd::STANDARD.encode_to_string(tags), at, inexact, found_below })
    }

    /// Returns the directory to which the names in the archive are relative.
    fn directory(&self) -> &str {
        self.found_below.and_then(|length| self.first.get(..length)).unwrap_or_else(|| directory_of(&self.first))
    }

    /// Returns a start that all selected keys share.
    pub(super) fn start(&self) -> &str {
        if self.tags.is_empty() { &self.first } else { self.directory() }
    }

    /// Returns the name of the only entry, or else that of the directory.
    pub(super) fn title(&self) -> &str {
        let name = self.start().trim_end_matches(DELIMITER).rsplit(DELIMITER).next();
        name.filter(|name| !name.is_empty()).unwrap_or("files")
    }

    /// Finds the selected keys in the listing of their directory. They come from one page of the console, so they are
    /// at most a sorted directory apart.
    async fn keys(&self, user: &User, view: &KeyView) -> Result<Vec<Key>> {
        let tags = base64_simd::STANDARD.decode_to_vec(&self.tags).map_err(|_| is_gone())?;
        let mut missing: HashSet<&[u8]> = tags.chunks(TAG_BYTES).collect();
        let mut keys = vec![input::key(&self.first)?];
        if self.found_below.is_some() {
            return self.walk(view, keys, missing).await;
        }
        let (mut after, mut listed) = (keys.first().cloned(), 0);
        while !missing.is_empty() {
            let cursor = after.filter(|_| listed < 2 * directory_page::SORTED_LIMIT).ok_or_else(is_gone)?;
            let (page, _) =
                directory_page::read(view, &user.account, self.start(), Some(&cursor), directory_page::PAGE_LIMIT)
                    .await?;
            let names = page.keys.iter().map(|(key, _)| key).chain(page.directories.iter().map(|(key, _)| key));
            for key in names.filter(|key| missing.remove(&*tag_of(key.as_str()))) {
                keys.push(input::key(key.as_str())?);
            }
            listed += page.keys.len() + page.directories.len();
            after = page.continue_after;
        }
        keys.sort_unstable();
        Ok(keys)
    }

    /// Adds the `missing` results of a search to `keys`, which has the first.
    async fn walk(&self, view: &KeyView, mut keys: Vec<Key>, mut missing: HashSet<&[u8]>) -> Result<Vec<Key>> {
        let first = keys.first().cloned();
        let (mut walk, mut walked) =
            (Walk::new(view, self.start(), Position { after: first.clone(), previous: first }), 0);
        while !missing.is_empty() {
            if walked > WALKED_LIMIT {
                return Err(Code::TooLarge.because("the selected results are too far apart; download them in parts"));
            }
            let page = walk.next_page().await?.ok_or_else(is_gone)?;
            walked += page.len();
            for found in page.iter().filter(|found| missing.remove(&*tag_of(found.key.as_str()))) {
                keys.push(input::key(found.key.as_str())?);
            }
        }
        Ok(keys)
    }
}

/// The members of an archive, and the file that each is read from.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) members: Vec<Member>,
    pub(super) sources: Vec<(Key, KeyEntry)>,
    /// The number of members whose names differ from their keys.
    pub(super) renamed: usize,
    memory: Option<OwnedSemaphorePermit>,
}

impl Plan {
    pub(super) async fn read(shared: &Shared, user: &User, view: &KeyView, selection: &Selection) -> Result<Self> {
        let (mut plan, directory) = (Self::default(), selection.directory());
        for key in selection.keys(user, view).await? {
            let (before, pattern) = (plan.members.len(), prefix_pattern(key.as_str()));
            if is_marker(&key) {
                let mut listed = entries(view, &pattern);
                while let Some((key, file)) = listed.try_next().await? {
                    plan.add(shared, directory, key, file.entry)?;
                }
            } else if let Some(file) = view.entry(&key).await? {
                plan.add(shared, directory, key.clone(), file.entry)?;
            }
            if selection.at.is_some() && !selection.inexact {
                let scope = if is_marker(&key) { Scope::Pattern(&pattern) } else { Scope::Key(&key) };
                Exactness::Required.check(view, scope, &Messages::default()).await?;
            }
            if plan.members.len() == before {
                return Err(is_gone());
            }
        }
        plan.renamed = zip::make_names_safe(&mut plan.members);
        Ok(plan)
    }

    fn add(&mut self, shared: &Shared, directory: &str, key: Key, entry: KeyEntry) -> Result<()> {
        if self.members.len() == MEMBERS_LIMIT {
            return Err(Code::TooLarge
                .because(format!("a ZIP can have {MEMBERS_LIMIT} files and directories; download them in parts")));
        }
        let bytes = u32::try_from(MEMBER_BYTES + KEY_COPIES * key.as_str().len()).unwrap_or(u32::MAX);
        let permit = shared.archive_memory.clone().try_acquire_many_owned(bytes).map_err(|_| {
            Code::Unavailable.because("too many files are being downloaded as ZIPs; select fewer, or try again later")
        })?;
        match &mut self.memory {
            Some(memory) => memory.merge(permit),
            None => self.memory = Some(permit),
        }
        self.members.push(Member {
            name: key.as_str()[directory.len()..].to_owned(),
            kind: entry.attributes.kind(),
            mode: entry.attributes.mode,
            mtime_seconds: entry.attributes.mtime_seconds,
            size_bytes: if is_marker(&key) { 0 } else { entry.size_bytes },
        });
        self.sources.push((key, entry));
        Ok(())
    }
}
