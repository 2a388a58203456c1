//! The keys whose state at a point is no longer known, because their versions were thinned out or lost.

use cairn_proto::records::{DELIMITER, Key, prefix_pattern};
use cairn_proto::wire;
use cairn_proto::wire::history_client::HistoryClient;

use super::key_view::{KeyView, Scope};
use crate::error::ClientError;
use crate::key_filter::KeyFilter;
use crate::master_calls::CallKind;

const OPERATION: &str = "read the history";

impl KeyView {
    /// Returns a view in which a key whose exact state is no longer known has an earlier state, or is missing.
    #[must_use]
    pub fn accepting_inexact(self) -> Self {
        Self { refuses_gaps: false, ..self }
    }

    /// Lists one page of the keys whose state in this view is no longer known.
    #[doc(hidden)]
    pub async fn gaps(&self, scope: Scope<'_>, start_after: &str) -> Result<wire::ListGapsResponse, ClientError> {
        let Some(at_index) = self.index else { return Ok(wire::ListGapsResponse::default()) };
        let (key, pattern) = match scope {
            Scope::Key(key) => (key.to_string(), String::new()),
            Scope::Pattern(pattern) => (String::new(), pattern.to_owned()),
            Scope::Directory(prefix) => (String::new(), prefix_pattern(prefix)),
        };
        let (connection, start_after) = (&self.client.connection, start_after.to_owned());
        let mut list = wire::ListRequest { start_after, at_index, ..connection.list_request(&pattern, None, 0) };
        let filter = KeyFilter::widen(&mut list.pattern)?;
        let request = wire::ListGapsRequest { list: Some(list), key };
        let mut page = connection.send_as(CallKind::Scan, OPERATION, HistoryClient::LIST_GAPS, request).await?;
        page.gaps.retain(|gap| filter.accepts(&gap.key));
        if let Scope::Directory(prefix) = scope {
            page.gaps = self.gaps_of_entries(prefix, page.gaps).await?;
        }
        Ok(page)
    }

    /// Omits the gaps inside each subdirectory of `prefix` that has a marker, because it is listed whatever it contains.
    async fn gaps_of_entries(&self, prefix: &str, gaps: Vec<wire::KeyGap>) -> Result<Vec<wire::KeyGap>, ClientError> {
        let mut kept = Vec::new();
        for run in gaps.chunk_by(|one, next| subdirectory(prefix, &one.key) == subdirectory(prefix, &next.key)) {
            let is_listed = match subdirectory(prefix, &run[0].key) {
                Some(marker) => self.look_up_entry(OPERATION, &Key::try_from(marker)?, false).await?.is_some(),
                None => false,
            };
            if !is_listed {
                kept.extend_from_slice(run);
            }
        }
        Ok(kept)
    }

    /// Fails if this view refuses gaps, and `key` has one. Thinning may happen at any time, so call this after the read.
    pub(crate) async fn check_key_known(&self, key: &Key) -> Result<(), ClientError> {
        self.check_known(Scope::Key(key), None, None).await
    }

    /// Like [`Self::check_key_known`], for the page of a listing that begins `after` one key and ends with `last`.
    pub(crate) async fn check_known(
        &self,
        scope: Scope<'_>,
        after: Option<&Key>,
        last: Option<&Key>,
    ) -> Result<(), ClientError> {
        if !self.refuses_gaps {
            return Ok(());
        }
        let is_in_page = |key: &str| last.is_none_or(|last| key <= last.as_str());
        let mut after = after.map_or_default(Key::to_string);
        loop {
            let page = Box::pin(self.gaps(scope, &after)).await?;
            if let Some(wire::KeyGap { key, .. }) = page.gaps.first().filter(|gap| is_in_page(&gap.key)) {
                let why = format!("the exact state of {key:?} at that point is no longer known; choose another point");
                return Err(ClientError::Refused { what: OPERATION, why });
            }
            after = page.continue_after;
            if after.is_empty() || !is_in_page(&after) {
                return Ok(());
            }
        }
    }
}

/// Returns the marker of the subdirectory of `prefix` that contains `key`, or `None` if `key` is an entry itself.
fn subdirectory<'a>(prefix: &str, key: &'a str) -> Option<&'a str> {
    let end = prefix.len() + key.strip_prefix(prefix)?.find(DELIMITER)? + 1;
    (end < key.len()).then(|| &key[..end])
}

#[test]
fn only_keys_below_a_subdirectory_have_one() {
    let found = ["d/a", "d/a/", "d/a/b", "d/a/b/c", "d/"].map(|key| subdirectory("d/", key));
    assert_eq!(found, [None, None, Some("d/a/"), Some("d/a/"), None]);
    assert_eq!(subdirectory("d", "d2/a"), Some("d2/"));
}
