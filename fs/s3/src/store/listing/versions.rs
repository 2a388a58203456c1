//! Lists versions and delete markers. A page may end inside the versions of a key.

use cairn_client::{ClientError, Key, ListedVersion};
use cairn_proto::records::{DELIMITER, VersionId};
use cairn_proto::wire::{ListObjectVersionsRequest, VersionCursor};

use super::{FETCHES_LIMIT, Query};
use crate::store::shared::Store;

/// A name or a group, and the last listed version of that name. Without a version, all of them were listed.
type Position = (String, Option<VersionId>);
/// A key with one of its versions, or a subdirectory that the masters have skipped.
type Listed = (String, Option<ListedVersion>);

#[derive(Default)]
pub(crate) struct VersionPage {
    /// By name, and then newest first.
    pub versions: Vec<(String, ListedVersion)>,
    /// The common prefixes.
    pub groups: Vec<String>,
    /// The markers of the next page. `None` on the last page.
    pub next: Option<Position>,
}

impl Store {
    /// Returns the page that follows the version `after_version` of the name `query.after`.
    pub(crate) async fn list_versions(
        &self,
        query: Query<'_>,
        after_version: Option<VersionId>,
    ) -> Result<VersionPage, ClientError> {
        let start = [query.root, query.prefix].concat();
        if query.limit == 0 || Key::check(&start).is_err() {
            return Ok(VersionPage::default());
        }
        let last = (query.after.to_owned(), after_version);
        let mut builder = PageBuilder { query, page: VersionPage::default(), last };
        let mut cursor = query.version_cursor(query.after, after_version);
        for _ in 0..FETCHES_LIMIT {
            // One more than fits tells whether the page is the last.
            let wanted = u32::try_from(query.limit - builder.count() + 1).unwrap_or(u32::MAX);
            let (listed, continue_after) = self.fetch_versions(&start, query.delimiter, cursor, wanted).await?;
            if !listed.into_iter().all(|listed| builder.add(listed)) {
                break;
            }
            let Some(next) = continue_after else { return Ok(builder.page) };
            let name = next.key.strip_prefix(query.root).unwrap_or_default();
            let shown = query.group_of(name).unwrap_or(name);
            if shown > builder.last.0.as_str() {
                builder.last = (shown.to_owned(), VersionId::from_wire(next.version_id));
            }
            let after_group = query.version_cursor(name, None).filter(|cursor| cursor.key > next.key);
            cursor = after_group.or(Some(next));
        }
        Ok(VersionPage { next: Some(builder.last), ..builder.page })
    }

    /// Fetches the next versions under `start` in order.
    async fn fetch_versions(
        &self,
        start: &str,
        delimiter: &str,
        start_after: Option<VersionCursor>,
        limit: u32,
    ) -> Result<(Vec<Listed>, Option<VersionCursor>), ClientError> {
        let (prefix, groups_directories) = (start.to_owned(), delimiter.chars().eq([DELIMITER]));
        let request =
            ListObjectVersionsRequest { prefix, groups_directories, start_after, limit, ..Default::default() };
        let page = self.client.list_object_versions(request).await?;
        let versions = page.versions.into_iter().map(|version| (version.key.to_string(), Some(version)));
        let mut listed: Vec<Listed> = versions.chain(page.directories.into_iter().map(|key| (key, None))).collect();
        listed.sort_by(|(first, _), (second, _)| first.cmp(second));
        Ok((listed, page.continue_after))
    }
}

impl Query<'_> {
    /// Like [`Self::cursor_after`], but keeps the versions of `name` that are older than `version`.
    fn version_cursor(&self, name: &str, version: Option<VersionId>) -> Option<VersionCursor> {
        let key = self.cursor_after(name)?;
        let version_id = version.filter(|_| self.name_of(&key) == name).map_or(0, VersionId::to_wire);
        Some(VersionCursor { key: key.to_string(), version_id })
    }
}

struct PageBuilder<'a> {
    query: Query<'a>,
    page: VersionPage,
    /// The last version or group that this page or an earlier one has.
    last: Position,
}

impl PageBuilder<'_> {
    fn count(&self) -> usize {
        self.page.versions.len() + self.page.groups.len()
    }

    /// Adds a version, or its group unless that was listed before. Returns false if it does not fit.
    fn add(&mut self, (key, version): Listed) -> bool {
        let name = key.strip_prefix(self.query.root).unwrap_or_default();
        let group = self.query.group_of(name);
        if group.is_some_and(|group| group <= self.last.0.as_str()) {
            return true;
        }
        if self.count() == self.query.limit {
            return false;
        }
        let (shown, version) = (group.unwrap_or(name).to_owned(), version.filter(|_| group.is_none()));
        self.last = (shown.clone(), version.as_ref().map(|listed| listed.version.id()));
        match version {
            Some(version) => self.page.versions.push((shown, version)),
            None => self.page.groups.push(shown),
        }
        true
    }
}
