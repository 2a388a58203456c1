use cairn_proto::records::DELIMITER;

/// Maximum number of keys that a report stores in a record. Prefixes cover the others.
const KEYS_LIMIT: usize = 1024;
/// Maximum number of prefixes in a record.
const PREFIXES_LIMIT: usize = 32;

/// A superset of the keys that a session reserves.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct ReservationRecord {
    /// Whole keys, in order.
    #[prost(string, repeated, tag = "1")]
    keys: Vec<String>,
    /// The prefixes under which the session reserves keys without a command.
    #[prost(string, repeated, tag = "2")]
    prefixes: Vec<String>,
}

impl ReservationRecord {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.prefixes.is_empty()
    }

    pub(crate) fn keys_below(&self, marker: &str) -> Vec<String> {
        self.keys.iter().filter(|key| key.starts_with(marker)).cloned().collect()
    }

    pub(crate) fn has_key(&self, key: &str) -> bool {
        self.position(key).is_ok()
    }

    pub(crate) fn covers(&self, key: &str) -> bool {
        self.has_key(key) || self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Returns whether the record covers any key that begins with `marker`.
    pub(crate) fn covers_any_below(&self, marker: &str) -> bool {
        self.covers(marker) || self.keys.iter().chain(&self.prefixes).any(|known| known.starts_with(marker))
    }

    pub(crate) fn add_key(&mut self, key: &str) {
        match self.position(key) {
            Ok(_) => {}
            Err(_) if self.keys.len() >= KEYS_LIMIT => self.add_prefix_of(key),
            Err(at) => self.keys.insert(at, key.to_owned()),
        }
    }

    /// Covers `key` by its directory. If it has none, or the record is full, shortens the most similar prefix.
    pub(crate) fn add_prefix_of(&mut self, key: &str) {
        if self.prefixes.iter().any(|prefix| key.starts_with(prefix)) {
            return;
        }
        let shared_bytes = |prefix: &String| -> usize {
            let shared = prefix.chars().zip(key.chars()).take_while(|(ours, theirs)| ours == theirs);
            shared.map(|(character, _)| character.len_utf8()).sum()
        };
        let shared = self.prefixes.iter().map(shared_bytes).max().unwrap_or(0);
        let added = match key.rfind(DELIMITER) {
            _ if self.prefixes.len() >= PREFIXES_LIMIT => &key[..shared],
            Some(slash) => &key[..=slash],
            None if shared > 0 => &key[..shared],
            None => key,
        };
        self.prefixes.retain(|prefix| !prefix.starts_with(added));
        self.prefixes.push(added.to_owned());
    }

    /// Returns a record of `keys`, which also has this record's prefixes if `keeps_prefixes` is set.
    pub(crate) fn with_keys(&self, keys: &[String], keeps_prefixes: bool) -> Self {
        let prefixes = if keeps_prefixes { self.prefixes.clone() } else { Vec::new() };
        let mut record = Self { keys: Vec::new(), prefixes };
        for key in keys {
            record.add_key(key);
        }
        record
    }

    fn position(&self, key: &str) -> Result<usize, usize> {
        self.keys.binary_search_by(|known| known.as_str().cmp(key))
    }
}

#[cfg(test)]
mod tests {
    use super::{KEYS_LIMIT, PREFIXES_LIMIT, ReservationRecord};

    #[test]
    fn prefixes_are_directories_or_the_shared_start_of_flat_names() {
        let mut record = ReservationRecord::default();
        for key in ["home/a/src/x", "home/b/x", "home/a/x", "tmpä", "tmpö"] {
            record.add_prefix_of(key);
        }
        assert_eq!(record.prefixes, ["home/b/", "home/a/", "tmp"]);
    }

    #[test]
    fn a_full_record_still_covers_every_key() {
        let keys: Vec<String> = ('a'..).take(2 * KEYS_LIMIT).map(String::from).collect();
        let record = ReservationRecord::default().with_keys(&keys, false);
        assert!(keys.iter().all(|key| record.covers(key)));
        assert!(record.keys.len() <= KEYS_LIMIT && record.prefixes.len() <= PREFIXES_LIMIT);
    }
}
