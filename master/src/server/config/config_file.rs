//! The settings that [`Config`] cannot hold, because programs construct that type with all its fields.
//!
//! The deserializer is written by hand: with `#[serde(flatten)]`, errors would lose their keys and line numbers.

use std::fmt;

use schemars::JsonSchema;
use serde::de::value::{MapAccessDeserializer, StringDeserializer};
use serde::de::{DeserializeSeed, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::{Config, MemoryBudget};

/// The complete configuration file of a master (TOML).
#[derive(Debug, Clone, JsonSchema)]
#[non_exhaustive]
pub struct ConfigFile {
    /// All other settings.
    #[schemars(flatten)]
    pub config: Config,
    /// Memory budget of this master, at any number of files. At least 512 MiB. A larger budget caches more metadata.
    /// With less than 6 GiB on the host or in the cgroup, the default is halved.
    #[schemars(default, with = "String")]
    pub memory: MemoryBudget,
    /// Number of masters that must vote before `cairn ready --redundant` succeeds. `cairn server` sets it from its list
    /// of hosts.
    #[schemars(default)]
    pub expected_masters: u32,
}

impl<'de> Deserialize<'de> for ConfigFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(FileVisitor)
    }
}

struct FileVisitor;

impl<'de> Visitor<'de> for FileVisitor {
    type Value = ConfigFile;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the settings of a master")
    }

    fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<ConfigFile, A::Error> {
        let mut filter = TableFilter { table, memory: MemoryBudget::default(), expected_masters: 0 };
        let config = Config::deserialize(MapAccessDeserializer::new(&mut filter))?;
        Ok(ConfigFile { config, memory: filter.memory, expected_masters: filter.expected_masters })
    }
}

/// Takes the settings that [`Config`] lacks from a table, and passes the other entries on.
struct TableFilter<A> {
    table: A,
    memory: MemoryBudget,
    expected_masters: u32,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for TableFilter<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, mut seed: K) -> Result<Option<K::Value>, A::Error> {
        loop {
            let (key, unused) = match self.table.next_key_seed(KeyFilter(seed))?.transpose() {
                Ok(other) => return Ok(other),
                Err(taken) => taken,
            };
            match key {
                FileKey::Memory => self.memory = self.table.next_value()?,
                FileKey::ExpectedMasters => self.expected_masters = self.table.next_value()?,
            }
            seed = unused;
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.table.next_value_seed(seed)
    }
}

/// A key that [`TableFilter`] takes.
enum FileKey {
    Memory,
    ExpectedMasters,
}

/// Deserializes a key with the given seed, or returns the seed if the key is a [`FileKey`].
struct KeyFilter<K>(K);

impl<'de, K: DeserializeSeed<'de>> DeserializeSeed<'de> for KeyFilter<K> {
    type Value = Result<K::Value, (FileKey, K)>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        let key = String::deserialize(deserializer)?;
        match key.as_str() {
            "memory" => Ok(Err((FileKey::Memory, self.0))),
            "expected_masters" => Ok(Err((FileKey::ExpectedMasters, self.0))),
            _ => self.0.deserialize(StringDeserializer::new(key)).map(Ok),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ConfigFile;

    #[test]
    fn memory_is_read_and_errors_keep_their_line() {
        let parse =
            |line| toml::from_str::<ConfigFile>(&format!("id = 1\n{line}\nname = 'm'\ndir = 'd'\nlisten = 'a:1'"));
        assert_eq!(parse("").unwrap().memory.cache_bytes(), 320 << 20);
        assert_eq!(parse("memory = '512MiB'").unwrap().memory.cache_bytes(), 64 << 20);
        assert_eq!(parse("memory = '512MiB'\nexpected_masters = 3").unwrap().expected_masters, 3);
        for (line, cause) in [("memory = '8MiB'", "at least 512"), ("colour = 1", "unknown"), ("insecure = 7", "bool")]
        {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.contains("line 2") && error.contains(cause), "{error}");
        }
    }
}
