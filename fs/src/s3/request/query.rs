use http::Uri;

/// The decoded query parameters of a request.
#[derive(Debug, Clone, Default)]
pub(in crate::s3) struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub(in crate::s3) fn of(uri: &Uri) -> Self {
        Self(form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect())
    }

    /// Returns the first value of the parameter `name`.
    pub(in crate::s3) fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(other, _)| *other == name).map(|(_, value)| value)
    }

    pub(in crate::s3) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}
