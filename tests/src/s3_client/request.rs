use std::fmt::Write;

/// An S3 request before it is signed.
pub(super) struct Request<'a> {
    pub(super) method: &'static str,
    /// `bucket` or `bucket/key`, not yet encoded.
    path: &'a str,
    query: Vec<(&'static str, &'a str)>,
    /// Names are in lower case.
    pub(super) headers: Vec<(&'static str, &'a str)>,
    pub(super) body: &'a [u8],
}

impl<'a> Request<'a> {
    pub(super) fn new(method: &'static str, path: &'a str) -> Self {
        Self { method, path, query: Vec::new(), headers: Vec::new(), body: &[] }
    }

    pub(super) fn query(mut self, name: &'static str, value: &'a str) -> Self {
        self.query.push((name, value));
        self.query.sort_unstable();
        self
    }

    pub(super) fn header(mut self, name: &'static str, value: &'a str) -> Self {
        self.headers.push((name, value));
        self
    }

    pub(super) fn body(self, body: &'a [u8]) -> Self {
        Self { body, ..self }
    }

    pub(super) fn encoded_path(&self) -> String {
        encode_path(self.path)
    }

    /// Returns the query in its canonical form, which is also the form that is sent.
    pub(super) fn encoded_query(&self) -> String {
        let pairs = self.query.iter().map(|(name, value)| format!("{name}={}", encode(value, false)));
        pairs.collect::<Vec<_>>().join("&")
    }
}

pub(super) fn encode_path(path: &str) -> String {
    format!("/{}", encode(path, true))
}

fn encode(text: &str, keeps_slashes: bool) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.as_bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => encoded.push(char::from(*byte)),
            b'/' if keeps_slashes => encoded.push('/'),
            _ => write!(encoded, "%{byte:02X}").expect("writing to a String cannot fail"),
        }
    }
    encoded
}
