//! The tags of an object or a bucket.

use std::collections::BTreeMap;

use http::HeaderMap;
use s3s::dto::Tag;
use s3s::{S3Result, s3_error};

/// Maximum number of tags of an object. This and the following limits are those of S3.
pub(crate) const OBJECT_TAGS_LIMIT: usize = 10;
const KEY_LIMIT_CHARACTERS: usize = 128;
const VALUE_LIMIT_CHARACTERS: usize = 256;
/// The header that has the tags of a new object, in the form of a query.
pub(crate) const TAGGING_HEADER: &str = "x-amz-tagging";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tags(BTreeMap<String, String>);

impl Tags {
    /// Validates at most `limit` tags.
    pub(crate) fn new(list: Vec<Tag>, limit: usize) -> S3Result<Self> {
        if list.len() > limit {
            return Err(s3_error!(InvalidTag, "the request has more than {limit} tags"));
        }
        let mut tags = BTreeMap::new();
        for (key, value) in list.into_iter().map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default())) {
            if !is_valid(&key, &value) {
                return Err(s3_error!(
                    InvalidTag,
                    "a tag needs a key of 1 to {KEY_LIMIT_CHARACTERS} characters and a value of at most \
                     {VALUE_LIMIT_CHARACTERS}, without control characters"
                ));
            }
            if tags.insert(key, value).is_some() {
                return Err(s3_error!(InvalidTag, "two tags have the same key"));
            }
        }
        Ok(Self(tags))
    }

    /// Reads [`TAGGING_HEADER`].
    pub(crate) fn of_request(headers: &HeaderMap) -> S3Result<Self> {
        let pairs = headers.get_all(TAGGING_HEADER).iter().flat_map(|tags| form_urlencoded::parse(tags.as_bytes()));
        Self::new(pairs.map(|(key, value)| tag(&key, &value)).collect(), OBJECT_TAGS_LIMIT)
    }

    /// Returns the value of [`TAGGING_HEADER`].
    pub(crate) fn to_header(&self) -> String {
        form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.0).finish()
    }

    pub(crate) fn to_s3(&self) -> Vec<Tag> {
        self.0.iter().map(|(key, value)| tag(key, value)).collect()
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns one line for each tag, with a tab between the key and the value.
    pub(crate) fn encode(&self) -> Vec<u8> {
        self.0.iter().flat_map(|(key, value)| [key, "\t", value, "\n"]).collect::<String>().into()
    }

    /// Parses the output of [`Self::encode`]. Skips all other lines, because users of a mount can edit it.
    pub(crate) fn decode(stored: &[u8]) -> Self {
        let lines = stored.split(|byte| *byte == b'\n').filter_map(|line| std::str::from_utf8(line).ok());
        let pairs = lines.filter_map(|line| line.split_once('\t')).filter(|(key, value)| is_valid(key, value));
        Self(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }
}

fn tag(key: &str, value: &str) -> Tag {
    Tag { key: Some(key.to_owned()), value: Some(value.to_owned()) }
}

fn is_valid(key: &str, value: &str) -> bool {
    let fits = |text: &str, limit| text.chars().count() <= limit && !text.contains(char::is_control);
    !key.is_empty() && fits(key, KEY_LIMIT_CHARACTERS) && fits(value, VALUE_LIMIT_CHARACTERS)
}
