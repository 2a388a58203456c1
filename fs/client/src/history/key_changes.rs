//! The calls with which commands reverse single changes.

use cairn_proto::records::{Key, StampedEntry};
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::{Origin, wire};

use crate::client::Client;
use crate::error::ClientError;
use crate::keys::KeyView;
use crate::master_calls::CallKind;
use crate::responses::{checked_entry, optional_key};

/// A validated [`wire::ChangedKey`].
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct ChangedKey {
    pub key: Key,
    pub index: u64,
    pub at_ms: u64,
    /// The first word of the purpose of the client that sent the change.
    pub client: String,
    pub client_host: String,
    pub origin: wire::Origin,
    pub part: u32,
    pub before: Option<StampedEntry>,
    pub after: Option<StampedEntry>,
    pub moved_from: Option<Key>,
    pub moved_to: Option<Key>,
    /// Whether `after` came from a key that this client may not read.
    pub has_hidden_source: bool,
    /// Whether `before` went to such a key.
    pub has_hidden_target: bool,
    pub is_inexact: bool,
    pub thinned: wire::ThinnedChange,
}

impl TryFrom<wire::ChangedKey> for ChangedKey {
    type Error = ClientError;

    fn try_from(change: wire::ChangedKey) -> Result<Self, ClientError> {
        let thinned = change.thinned();
        let wire::ChangedKey {
            key,
            index,
            at_ms,
            host,
            program,
            before,
            after,
            moved_from,
            moved_to,
            is_inexact,
            origin,
            part,
            thinned: _,
        } = change;
        let checked = |entry| checked_entry(&key, Some(entry)).map(|(_, entry)| entry);
        Ok(Self {
            before: before.map(checked).transpose()?,
            after: after.map(checked).transpose()?,
            key: Key::try_from(key).map_err(ClientError::invalid_response)?,
            has_hidden_source: moved_from.as_deref() == Some(""),
            has_hidden_target: moved_to.as_deref() == Some(""),
            moved_from: optional_key(moved_from.unwrap_or_default())?,
            moved_to: optional_key(moved_to.unwrap_or_default())?,
            index,
            at_ms,
            origin: origin.unwrap_or_default().or_client(&host, &program),
            client: program,
            client_host: host,
            thinned,
            part,
            is_inexact,
        })
    }
}

#[doc(hidden)]
impl Client {
    /// Sets the origin of the changes whose request context has none. Only the first call has an effect.
    pub fn set_origin(&self, origin: Origin) {
        self.connection.masters.origin.get_or_init(|| origin);
    }

    /// Returns a view of the keys at a log index that the masters have reported.
    #[must_use]
    pub fn view_at_index(&self, index: u64) -> KeyView {
        KeyView { index: Some(index), ..self.view() }
    }

    /// Lists one page of changes, and advances `request` to the next.
    pub async fn key_changes(
        &self,
        request: &mut wire::ListKeyChangesRequest,
    ) -> Result<wire::ListKeyChangesResponse, ClientError> {
        let page = self
            .connection
            .send_as(CallKind::Scan, "list the changes", HistoryClient::LIST_KEY_CHANGES, request.clone())
            .await?;
        (request.through_index, request.start_key) = (page.continue_through, page.continue_key.clone());
        Ok(page)
    }

    /// Lists the settings that `keys` had at their log indexes and lack now.
    pub async fn lost_settings(&self, mut keys: &[(Key, u64)]) -> Result<Vec<wire::LostSettings>, ClientError> {
        const KEYS_PER_REQUEST: usize = 1000;
        let mut lost = Vec::new();
        while !keys.is_empty() {
            let past = |(key, index): &(Key, u64)| wire::PastKey { key: key.to_string(), at_index: *index };
            let request = wire::ListLostSettingsRequest {
                keys: keys.iter().take(KEYS_PER_REQUEST).map(past).collect(),
                min_applied_index: self.observed_index(),
            };
            let page = self
                .connection
                .send_as(
                    CallKind::Scan,
                    "read the former ACLs and bucket settings",
                    HistoryClient::LIST_LOST_SETTINGS,
                    request,
                )
                .await?;
            let rest = keys.get(page.examined as usize..).filter(|_| page.examined > 0);
            keys = rest.ok_or_else(|| ClientError::invalid_response("the number of examined keys is invalid"))?;
            lost.extend(page.lost);
        }
        Ok(lost)
    }
}
