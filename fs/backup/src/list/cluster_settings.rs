//! The settings of `cairn settings`, which the header of a list records.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_client::{Client, ClientError};
use cairn_proto::wire::{ClusterSettings, OverwritePolicy};
use cairn_report::exact_duration;
use serde::{Deserialize, Serialize};

pub(crate) const PUBLIC_ACCESS: &str = "public_access";

/// Each setting's name, and its value as `cairn settings set` accepts it. The lists of 0.6.0 and earlier have none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SettingTexts(pub(crate) BTreeMap<String, String>);

impl SettingTexts {
    pub(crate) async fn of_cluster(client: &Client) -> Result<Self, ClientError> {
        client.cluster_settings().await.map(Self::of)
    }

    pub(crate) fn of(settings: ClusterSettings) -> Self {
        // The pattern names every field, so that a new setting does not compile until it is saved.
        let ClusterSettings {
            data,
            code,
            cell_size_bytes,
            stripe_size_bytes,
            overwrite,
            collection_grace_ms,
            repair_grace_ms,
            log_deletions,
            history_ms,
            public_access,
            requires_encryption,
            // This only records who has chosen the layout.
            automatic_layout: _,
        } = settings;
        let time = |time_ms: Option<u64>| exact_duration(Duration::from_millis(time_ms.unwrap_or(0)));
        let choice = |is_first: bool, first: &str, second: &str| if is_first { first } else { second }.to_owned();
        let texts = [
            ("layout", format!("{}+{}", data.unwrap_or(0), code.unwrap_or(0))),
            ("cell_size", format!("{}B", cell_size_bytes.unwrap_or(0))),
            ("stripe_size", format!("{}B", stripe_size_bytes.unwrap_or(0))),
            ("overwrite", choice(overwrite == Some(OverwritePolicy::Worm.into()), "worm", "replace")),
            ("collection_grace", time(collection_grace_ms)),
            ("repair_grace", time(repair_grace_ms)),
            ("log_deletions", choice(log_deletions == Some(true), "on", "off")),
            ("history", time(history_ms)),
            (PUBLIC_ACCESS, choice(public_access == Some(false), "off", "on")),
            ("encryption", choice(requires_encryption == Some(true), "required", "optional")),
        ];
        Self(texts.into_iter().map(|(name, text)| (name.to_owned(), text)).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}
