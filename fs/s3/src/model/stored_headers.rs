//! The HTTP headers that are stored with an object: its content headers and its user metadata.

use http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::{S3Result, s3_error};

/// The prefix of the headers that hold user metadata.
pub(crate) const METADATA_PREFIX: &str = "x-amz-meta-";
/// The standard headers that are stored.
pub(crate) const CONTENT_HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];
/// Maximum total length of the names and values of user metadata, as in S3.
const METADATA_LIMIT_BYTES: usize = 2048;
/// Maximum length of the stored form. It leaves room for the other properties in a file's extended attributes.
const STORED_LIMIT_BYTES: usize = 3584;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StoredHeaders(HeaderMap);

impl StoredHeaders {
    /// Selects the headers to store from those of a request.
    pub(crate) fn of_request(headers: &HeaderMap) -> S3Result<Self> {
        let mut stored = HeaderMap::new();
        for (name, value) in headers.iter().filter(|(name, _)| is_stored(name)) {
            let kept = if name == CONTENT_ENCODING { without_aws_chunked(value) } else { Some(value.clone()) };
            if let Some(value) = kept {
                stored.append(name, value);
            }
        }
        let length_of = |(name, value): (&HeaderName, &HeaderValue)| {
            Some(name.as_str().strip_prefix(METADATA_PREFIX)?.len() + value.len())
        };
        if stored.iter().filter_map(length_of).sum::<usize>() > METADATA_LIMIT_BYTES {
            return Err(s3_error!(MetadataTooLarge, "the user metadata exceeds {METADATA_LIMIT_BYTES} bytes"));
        }
        let stored = Self(stored);
        if stored.encode().len() > STORED_LIMIT_BYTES {
            return Err(s3_error!(MetadataTooLarge, "the headers to store exceed {STORED_LIMIT_BYTES} bytes"));
        }
        Ok(stored)
    }

    /// Returns one line `name: value` for each header.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let lines = self.0.iter().map(|(name, value)| [name.as_ref(), &b": "[..], value.as_bytes(), b"\n"].concat());
        lines.flatten().collect()
    }

    /// Parses the output of [`Self::encode`]. Skips all other lines, because users of a mount can edit it.
    pub(crate) fn decode(stored: &[u8]) -> Self {
        let parse = |line: &[u8]| {
            let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
            let name = HeaderName::from_bytes(name).ok().filter(is_stored)?;
            Some((name, HeaderValue::from_bytes(value[1..].trim_ascii_start()).ok()?))
        };
        Self(stored.split(|byte| *byte == b'\n').filter_map(parse).collect())
    }

    /// Keeps the headers that do not depend on the bytes. `content_type` applies unless a specific type is stored.
    pub(crate) fn for_new_contents(&self, content_type: Option<HeaderValue>) -> Self {
        let is_specific = |stored: &&HeaderValue| !stored.as_bytes().ends_with(b"/octet-stream");
        let content_type = self.0.get(CONTENT_TYPE).filter(is_specific).cloned().or(content_type);
        let kept =
            self.0.iter().filter(|(name, _)| [CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LANGUAGE].contains(name));
        let kept = kept.map(|(name, value)| (name.clone(), value.clone()));
        Self(kept.chain(content_type.map(|value| (CONTENT_TYPE, value))).collect())
    }

    pub(crate) fn into_headers(self) -> HeaderMap {
        self.0
    }
}

fn is_stored(name: &HeaderName) -> bool {
    name.as_str().starts_with(METADATA_PREFIX) || CONTENT_HEADERS.contains(&name.as_str())
}

pub(crate) fn is_aws_chunked(coding: &[u8]) -> bool {
    coding.trim_ascii().eq_ignore_ascii_case(b"aws-chunked")
}

/// Removes `aws-chunked`, which describes the request and not the object. Returns `None` if no coding remains.
fn without_aws_chunked(value: &HeaderValue) -> Option<HeaderValue> {
    let codings = value.as_bytes().split(|byte| *byte == b',');
    let kept: Vec<&[u8]> = codings.filter(|coding| !is_aws_chunked(coding)).collect();
    HeaderValue::from_bytes(kept.join(&b',').trim_ascii()).ok().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;

    use super::StoredHeaders;

    fn stored(pairs: &[(&str, &str)]) -> Result<String, String> {
        let headers: HeaderMap =
            pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        let stored = StoredHeaders::of_request(&headers).map_err(|error| error.code().as_str().to_owned())?;
        assert_eq!(StoredHeaders::decode(&stored.encode()), stored);
        Ok(String::from_utf8(stored.encode()).unwrap())
    }

    #[test]
    fn only_content_headers_and_metadata_are_stored() {
        let sent = [("x-amz-meta-a", "b: c"), ("authorization", "x"), ("content-encoding", "aws-chunked, gzip")];
        assert_eq!(stored(&sent).unwrap(), "x-amz-meta-a: b: c\ncontent-encoding: gzip\n");
        assert_eq!(stored(&[("content-encoding", "aws-chunked")]).unwrap(), "");
        assert_eq!(StoredHeaders::decode(b"content-length: 5\nset-cookie: a\njunk"), StoredHeaders::default());
    }

    #[test]
    fn sizes_are_limited() {
        assert!(stored(&[("x-amz-meta-a", &"x".repeat(2047))]).is_ok());
        assert_eq!(stored(&[("x-amz-meta-a", &"x".repeat(2048))]).unwrap_err(), "MetadataTooLarge");
        assert_eq!(stored(&[("content-type", &"x".repeat(4000))]).unwrap_err(), "MetadataTooLarge");
    }
}
