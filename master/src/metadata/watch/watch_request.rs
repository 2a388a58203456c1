use cairn_proto::{Refusal, wire};

use crate::metadata::blobs::Pattern;

/// A request to watch keys.
#[derive(Debug, Clone)]
pub(crate) struct WatchRequest {
    /// The pattern that selects the keys to watch.
    pub pattern: Pattern,
    /// The log index after which to report changes. `None` starts at the current index.
    pub after: Option<u64>,
    /// Whether the client joins a response that is sent in parts.
    pub joins_parts: bool,
}

impl TryFrom<wire::WatchRequest> for WatchRequest {
    type Error = Refusal;

    fn try_from(request: wire::WatchRequest) -> Result<Self, Refusal> {
        let invalid = |error| Refusal::InvalidRequest { why: format!("invalid pattern: {error}") };
        Ok(Self {
            pattern: Pattern::new(&request.pattern).map_err(invalid)?,
            after: request.after_index,
            joins_parts: request.joins_parts,
        })
    }
}
