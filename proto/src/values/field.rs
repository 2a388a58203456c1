//! The parsers as functions for `#[serde(deserialize_with)]`. Each fills a field of type `T` or `Option<T>`.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use bytesize::ByteSize;
use serde::de::{DeserializeOwned, Error, IntoDeserializer, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::InvalidValue;
use crate::wire::Label;

macro_rules! single_values {
    ($($parser:ident -> $value:ty),* $(,)?) => {$(
        #[doc = concat!("Reads a string or a number with [`super::", stringify!($parser), "()`].")]
        pub fn $parser<'de, D: Deserializer<'de>, T: From<$value>>(deserializer: D) -> Result<T, D::Error> {
            deserializer.deserialize_any(Single(super::$parser)).map(T::from)
        }
    )*};
}

single_values! {
    address -> String,
    bandwidth -> ByteSize,
    block_size -> ByteSize,
    capacity -> ByteSize,
    duration -> Duration,
    listen_address -> String,
    listen_socket -> SocketAddr,
    period -> Duration,
    retention -> Duration,
    storage_limit -> ByteSize,
}

/// Reads a string or a list of strings with [`super::addresses`].
pub fn addresses<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    deserializer.deserialize_any(List(super::addresses))
}

/// Reads a string or a list of strings with [`super::labels()`].
pub fn labels<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Label>, D::Error> {
    deserializer.deserialize_any(List(super::labels))
}

/// Reads a string or a list of strings with [`super::label_keys`].
pub fn label_keys<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    deserializer.deserialize_any(List(super::label_keys))
}

/// Reads a variant of an enumeration in any spelling that [`super::choice()`] accepts.
pub fn choice<'de, D: Deserializer<'de>, T: DeserializeOwned>(deserializer: D) -> Result<T, D::Error> {
    T::deserialize(super::choice(&String::deserialize(deserializer)?).into_deserializer())
}

/// Reads a [`choice`] into an optional field.
pub fn optional_choice<'de, D: Deserializer<'de>, T: DeserializeOwned>(deserializer: D) -> Result<Option<T>, D::Error> {
    choice(deserializer).map(Some)
}

/// A serde visitor for one value. It passes numbers to the parser too, so that the error mentions the missing unit.
struct Single<T>(fn(&str) -> Result<T, InvalidValue>);

impl<T> Visitor<'_> for Single<T> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("one value in quotes")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        self.0(text).map_err(E::custom)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }
}

struct List<T>(fn(&str) -> Result<Vec<T>, InvalidValue>);

impl<'de, T> Visitor<'de> for List<T> {
    type Value = Vec<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list of strings, or one string with commas")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<T>, E> {
        self.0(text).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut entries: A) -> Result<Vec<T>, A::Error> {
        let mut values = Vec::new();
        while let Some(entry) = entries.next_element::<String>()? {
            values.extend(self.0(&entry).map_err(A::Error::custom)?);
        }
        Ok(values)
    }
}
