//! Finds and deletes the expired objects, versions and uploads under one prefix, a page at a time.

use cairn_client::{ClientError, Key, ListedVersion, VersionLookup};
use cairn_proto::records::{EXPIRED_KEYS_LIMIT, StampedEntry, VersionId};
use cairn_proto::wire::{
    ExpiredVersion, GetKeyAgesRequest, LifecyclePass, ListObjectVersionsRequest, ListedKey, VersionCursor,
};
use chrono::Utc;
use tokio::time::{Instant, sleep};

use crate::model::lifecycle::{Action, Age, FormerVersion, Rules};
use crate::model::properties::tags_of;
use crate::model::tags::Tags;
use crate::store::{Query, Store};

pub(super) struct Scan<'a> {
    pub store: &'a Store,
    pub rules: &'a Rules,
    pub prefix: &'a str,
    pub today: u64,
}

#[derive(Default)]
struct Page {
    /// All current objects.
    files: Vec<(String, StampedEntry)>,
    expired_versions: Vec<ExpiredVersion>,
    next: Option<VersionCursor>,
}

impl Scan<'_> {
    /// Continues `pass` to the end of the prefix.
    pub(super) async fn run(&self, pass: &mut LifecyclePass, has_versions: bool) -> Result<(), ClientError> {
        // A scan that resumes inside a key counts too few newer versions, so it leaves some to the next pass.
        let mut newer = 0;
        loop {
            let started = Instant::now();
            let page = if has_versions { self.versions(pass, &mut newer).await? } else { self.keys(pass).await? };
            let expired = self.expired_keys(&pass.marker, &page.files).await?;
            let last = expired.last().map(|last| &last.key).max(page.expired_versions.first().map(|last| &last.key));
            let Some(cursor) = page.next.clone().or_else(|| last.cloned().map(after_key)) else { return Ok(()) };
            (pass.after, pass.after_version, pass.finished_day) = (cursor.key, cursor.version_id, 0);
            pass.version = self.store.client.advance_lifecycle_pass(pass, &expired, &page.expired_versions).await?;
            // Leave the masters at least half of their time.
            sleep(started.elapsed()).await;
            if page.next.is_none() {
                return Ok(());
            }
        }
    }

    async fn keys(&self, pass: &LifecyclePass) -> Result<Page, ClientError> {
        let query = Query { prefix: self.prefix, after: &pass.after, limit: EXPIRED_KEYS_LIMIT, ..Query::default() };
        let page = self.store.list(query).await?;
        Ok(Page { files: page.files, expired_versions: Vec::new(), next: page.next.map(after_key) })
    }

    /// Examines a page of versions. `newer` counts the noncurrent versions of the last key so far.
    async fn versions(&self, pass: &LifecyclePass, newer: &mut u64) -> Result<Page, ClientError> {
        if Key::check(self.prefix).is_err() {
            return Ok(Page::default());
        }
        let cursor = VersionCursor { key: pass.after.clone(), version_id: pass.after_version };
        let request = ListObjectVersionsRequest {
            prefix: self.prefix.to_owned(),
            start_after: (pass.after.as_str() >= self.prefix).then_some(cursor),
            limit: u32::try_from(EXPIRED_KEYS_LIMIT).expect("the limit is small"),
            client_ms: client_ms(),
            ..Default::default()
        };
        let listing = self.store.client.list_object_versions(request).await?;
        let mut page = Page { next: listing.continue_after, ..Page::default() };
        for ListedVersion { key, version, entry } in listing.versions {
            let noncurrent =
                FormerVersion::Noncurrent { newer: *newer, size_bytes: entry.map(|file| file.entry.size_bytes) };
            *newer = if version.is_latest { 0 } else { *newer + u64::from(entry.is_some()) };
            if let Some(file) = entry.filter(|_| version.is_latest) {
                page.files.push((key.to_string(), file));
                continue;
            }
            let former = if version.is_latest { FormerVersion::LatestMarker } else { noncurrent };
            let age = Age { age_ms: version.age_ms, now_ms: listing.date.now_ms };
            let actions = self.rules.due_for_version(key.as_str(), former, age, self.today);
            if !version.is_locked
                && self.any_matches(&actions, key.as_str(), Some(version.id()), entry.as_ref()).await?
            {
                let (key, entry) = (key.to_string(), entry.map(Into::into));
                page.expired_versions.push(ExpiredVersion { key, number: version.number, entry });
            }
        }
        // A marker can be removed only after the versions that it hides.
        page.expired_versions.reverse();
        Ok(page)
    }

    async fn expired_keys(
        &self,
        marker: &str,
        files: &[(String, StampedEntry)],
    ) -> Result<Vec<ListedKey>, ClientError> {
        let keys = files.iter().map(|(key, _)| key.clone()).collect();
        let request = GetKeyAgesRequest { keys, marker: marker.to_owned(), client_ms: client_ms() };
        let (found, mut expired) = (self.store.client.key_ages(request).await?, Vec::new());
        for (position, (key, file)) in files.iter().enumerate() {
            let age = Age { now_ms: found.now_ms, age_ms: found.ages_ms.get(position).copied().unwrap_or(0) };
            let actions = self.rules.due(key, file, age, self.today);
            if key != marker && self.any_matches(&actions, key, None, Some(file)).await? {
                expired.push(ListedKey { key: key.clone(), entry: Some((*file).into()) });
            }
        }
        Ok(expired)
    }

    /// Returns whether `file` has the tags of one of the `actions`. Reads its tags only if they decide that.
    async fn any_matches(
        &self,
        actions: &[&Action],
        key: &str,
        version: Option<VersionId>,
        file: Option<&StampedEntry>,
    ) -> Result<bool, ClientError> {
        let matches = |tags: &Tags| actions.iter().any(|action| action.matches(tags));
        let without_tags = matches(&Tags::default());
        if without_tags || actions.is_empty() || !file.is_some_and(|file| file.has_user_attributes) {
            return Ok(without_tags);
        }
        Ok(match self.store.client.version_attributes(&Key::try_from(key)?, version).await? {
            VersionLookup::Found((found, attributes), _) => Some(&found) == file && matches(&tags_of(&attributes)),
            VersionLookup::DeleteMarker(_) | VersionLookup::Missing => false,
        })
    }
}

fn after_key(key: String) -> VersionCursor {
    VersionCursor { key, version_id: 0 }
}

fn client_ms() -> u64 {
    Utc::now().timestamp_millis().try_into().unwrap_or(0)
}
