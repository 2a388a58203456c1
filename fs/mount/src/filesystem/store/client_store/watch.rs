//! The [`Watch`] of the keys under a prefix.

use async_trait::async_trait;
use cairn_client::{ClientError, KeyView, KeyWatch, WatchEvent};
use cairn_proto::records::KeyChange;

use super::key_prefix::KeyPrefix;
use crate::filesystem::store::blob_store::Watch;

pub(super) struct ClientWatch {
    source: WatchSource,
    prefix: KeyPrefix,
}

enum WatchSource {
    Masters(Box<KeyWatch>),
    /// A past state, which never changes. Holds its log index until the start of the watch has been reported.
    Past(Option<u64>),
}

impl ClientWatch {
    pub(super) fn new(view: &KeyView, prefix: KeyPrefix) -> Self {
        let source = match view.index() {
            None => WatchSource::Masters(Box::new(view.client().watch_prefix(&prefix.0))),
            index => WatchSource::Past(index),
        };
        Self { source, prefix }
    }
}

#[async_trait]
impl Watch for ClientWatch {
    async fn next(&mut self) -> Result<WatchEvent, ClientError> {
        let event = match &mut self.source {
            WatchSource::Masters(watch) => watch.next().await?,
            WatchSource::Past(unreported) => match unreported.take() {
                Some(applied_index) => WatchEvent::Begun { applied_index },
                None => std::future::pending().await,
            },
        };
        let WatchEvent::Changes { changes, applied_index } = event else { return Ok(event) };
        let named = |change: KeyChange| Some(KeyChange { key: self.prefix.strip(&change.key)?, ..change });
        Ok(WatchEvent::Changes { changes: changes.into_iter().filter_map(named).collect(), applied_index })
    }
}
