use http::Uri;
use percent_encoding::utf8_percent_encode;

use crate::model::page_format::ENCODED_BYTES;

/// Percent-encodes all but the unreserved characters and `/`.
pub(super) fn encode_path(path: &str) -> String {
    utf8_percent_encode(path, ENCODED_BYTES).to_string()
}

/// Percent-encodes a name or value of a query.
pub(crate) fn encode_component(text: &str) -> String {
    encode_path(text).replace('/', "%2F")
}

/// The decoded query parameters of a request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub(crate) fn of(uri: &Uri) -> Self {
        Self(form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect())
    }

    /// Returns the first value of the parameter `name`.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(other, _)| *other == name).map(|(_, value)| value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}
