//! Patterns that select the same keys under every elected master. One of 0.7.0 matches bytes instead of characters.

use cairn_proto::Refusal;
use cairn_proto::records::Pattern;

use crate::error::ClientError;

/// Selects the keys of a pattern among those that the masters return for its superset.
#[derive(Debug)]
pub(crate) struct KeyFilter(Option<Pattern>);

impl KeyFilter {
    /// Replaces the `pattern` of a request by a superset if necessary, and returns the filter for the response.
    pub(crate) fn widen(pattern: &mut String) -> Result<Self, ClientError> {
        let Some(superset) = Pattern::superset_for_bytes(pattern) else { return Ok(Self(None)) };
        let invalid =
            |error| ClientError::from_refusal("match keys", Refusal::invalid(format!("invalid pattern: {error}")));
        let exact = Pattern::new(pattern).map_err(invalid)?;
        *pattern = superset;
        Ok(Self(Some(exact)))
    }

    pub(crate) fn accepts(&self, key: &str) -> bool {
        self.0.as_ref().is_none_or(|pattern| pattern.matches(key))
    }
}
