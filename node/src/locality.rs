//! Locality labels, which describe a machine's failure domains.

use std::str::FromStr;

use cairn_proto::{values, wire};
use serde::{Deserialize, Deserializer, Serialize};

/// A locality label, written as `key=value`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Locality {
    key: String,
    value: String,
}

/// The error returned when a string is not a single `key=value` label.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("locality {0:?} is not of the form key=value")]
pub struct InvalidLocality(String);

/// Deserializes locality labels from a list, or from a single string in the command-line format.
pub fn labels<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Locality>, D::Error> {
    Ok(values::field::labels(deserializer)?
        .into_iter()
        .map(|wire::Label { key, value }| Locality { key, value })
        .collect())
}

/// Parses exactly one label.
impl FromStr for Locality {
    type Err = InvalidLocality;

    fn from_str(text: &str) -> Result<Self, InvalidLocality> {
        match values::labels(text).as_deref() {
            Ok([label]) => Ok(Self { key: label.key.clone(), value: label.value.clone() }),
            _ => Err(InvalidLocality(text.to_owned())),
        }
    }
}

impl TryFrom<String> for Locality {
    type Error = InvalidLocality;

    fn try_from(text: String) -> Result<Self, InvalidLocality> {
        text.parse()
    }
}

impl From<Locality> for String {
    fn from(label: Locality) -> Self {
        format!("{}={}", label.key, label.value)
    }
}

impl From<&Locality> for wire::Label {
    fn from(label: &Locality) -> Self {
        Self { key: label.key.clone(), value: label.value.clone() }
    }
}
