//! Reads and validates the parameters and the body of a request.

use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{DELIMITER, Key, UploadKey};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::error::{Code, Result};

/// Maximum size of a JSON body. It fits the most and the longest grants of an access key.
const DOCUMENT_LIMIT_BYTES: usize = 128 << 10;

/// The query and the body of a request.
pub(crate) struct Input {
    pub(crate) query: String,
    pub(crate) body: Incoming,
    /// The longest pause in the body, and the time for a whole document.
    pub(crate) client_timeout: Duration,
}

impl Input {
    /// Returns the values of the parameters `names`. Fails if the query has any other.
    pub(crate) fn parameters<const N: usize>(&self, names: [&str; N]) -> Result<[Option<String>; N]> {
        parse_query(&self.query, names)
    }

    /// Returns the next piece of the body, or `None` at its end.
    pub(crate) async fn next_piece(&mut self) -> Result<Option<Bytes>> {
        match timeout(self.client_timeout, self.body.frame()).await {
            Ok(None) => Ok(None),
            Ok(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
            Ok(Some(Err(_))) | Err(_) => Err(Code::Invalid.because("the request was interrupted; send it again")),
        }
    }

    /// Returns the whole body. Fails if it exceeds `limit_bytes`.
    pub(crate) async fn bytes(&mut self, limit_bytes: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while let Some(piece) = self.next_piece().await? {
            if bytes.len() + piece.len() > limit_bytes {
                return Err(Code::TooLarge.because(format!("the body may have {limit_bytes} bytes")));
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    }

    pub(crate) async fn document<T: DeserializeOwned>(&mut self) -> Result<T> {
        self.parameters([])?;
        let bytes = timeout(self.client_timeout, self.bytes(DOCUMENT_LIMIT_BYTES))
            .await
            .map_err(|_| Code::Invalid.because("the request took too long; send it again"))??;
        // The parser's message may quote a value, which may be a secret.
        serde_json::from_slice(&bytes).map_err(|error| {
            Code::Invalid.because(format!("the body is not the JSON of this route, at column {}", error.column()))
        })
    }
}

fn parse_query<const N: usize>(query: &str, names: [&str; N]) -> Result<[Option<String>; N]> {
    let mut values = [const { None }; N];
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let Some(position) = names.iter().position(|known| *known == name).filter(|at| values[*at].is_none()) else {
            return Err(
                Code::Invalid.because(format!("a parameter is unknown or repeated; this route takes {names:?}"))
            );
        };
        // A lossy conversion could name another file.
        let value = String::from_utf8(percent_decode_str(&value.replace('+', " ")).collect());
        values[position] = Some(value.map_err(|_| Code::Invalid.because(format!("{name} is not UTF-8")))?);
    }
    Ok(values)
}

pub(crate) fn required(name: &str, value: Option<String>) -> Result<String> {
    value.ok_or_else(|| Code::Invalid.because(format!("the parameter {name} is missing")))
}

pub(crate) fn parsed<T: FromStr>(name: &str, text: &str) -> Result<T> {
    text.parse().map_err(|_| Code::Invalid.because(format!("{name} has an invalid value")))
}

/// Parses the number of items in a page.
pub(crate) fn limit(text: Option<String>, default: u16, most: u16) -> Result<u16> {
    let limit = text.map_or(Ok(default), |text| parsed("limit", &text))?;
    (1..=most)
        .contains(&limit)
        .then_some(limit)
        .ok_or_else(|| Code::Invalid.because(format!("limit must be 1 to {most}")))
}

pub(crate) fn blob(text: Option<&str>) -> Result<Option<BlobId>> {
    text.map(|text| parsed("blob", text)).transpose()
}

/// Validates a key. The keys of uploads are refused, because the masters open them to the writers of their files.
pub(crate) fn key(text: &str) -> Result<Key> {
    if text.starts_with(UploadKey::ROOT) {
        return Err(Code::Invalid.because(format!("{} holds unfinished uploads; choose another name", UploadKey::ROOT)));
    }
    Ok(Key::try_from(text)?)
}

pub(crate) fn file_key(text: &str) -> Result<Key> {
    if text.ends_with(DELIMITER) {
        return Err(Code::Invalid.because("the name of a file must not end in /"));
    }
    key(text)
}

pub(crate) fn directory_key(text: &str) -> Result<Key> {
    if !text.ends_with(DELIMITER) {
        return Err(Code::Invalid.because("the name of a directory must end in /"));
    }
    key(text)
}

#[cfg(test)]
mod tests {
    use super::parse_query;

    #[test]
    fn query_is_decoded_exactly_or_refused() {
        let values = parse_query("at=&key=a+b%2B%25%0A%D0%B6", ["key", "at", "limit"]).unwrap();
        assert_eq!(values, [Some("a b+%\nж".to_owned()), Some(String::new()), None]);
        for query in ["key=%FF", "key=a&key=b", "other=1"] {
            assert!(parse_query(query, ["key"]).is_err(), "{query}");
        }
    }
}
