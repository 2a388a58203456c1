/// Maximum number of keys that a report stores in a record. Prefixes cover the others.
const KEYS_LIMIT: usize = 1024;
/// Maximum number of prefixes in a record. More are replaced by the empty prefix.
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

    pub(crate) fn has_key(&self, key: &str) -> bool {
        self.position(key).is_ok()
    }

    pub(crate) fn covers(&self, key: &str) -> bool {
        self.has_key(key) || self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    pub(crate) fn add_key(&mut self, key: &str) {
        match self.position(key) {
            Ok(_) => {}
            Err(_) if self.keys.len() >= KEYS_LIMIT => self.add_prefix_of(key),
            Err(at) => self.keys.insert(at, key.to_owned()),
        }
    }

    /// Covers `key` by shortening the prefix that begins like it, or else by a new prefix.
    pub(crate) fn add_prefix_of(&mut self, key: &str) {
        for prefix in &mut self.prefixes {
            let shared = prefix.chars().zip(key.chars()).take_while(|(ours, theirs)| ours == theirs);
            let length: usize = shared.map(|(character, _)| character.len_utf8()).sum();
            if length > 0 || prefix.is_empty() {
                return prefix.truncate(length);
            }
        }
        self.prefixes.push(key.to_owned());
        if self.prefixes.len() > PREFIXES_LIMIT {
            self.prefixes = vec![String::new()];
        }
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
    fn prefixes_cover_no_more_than_their_keys_share() {
        let mut record = ReservationRecord::default();
        for key in ["src/ä", "doc/a", "src/ö"] {
            record.add_prefix_of(key);
        }
        assert_eq!(record.prefixes, ["src/", "doc/a"]);
    }

    #[test]
    fn a_full_record_still_covers_every_key() {
        let keys: Vec<String> = ('a'..).take(2 * KEYS_LIMIT).map(String::from).collect();
        let record = ReservationRecord::default().with_keys(&keys, false);
        assert!(keys.iter().all(|key| record.covers(key)));
        assert!(record.keys.len() <= KEYS_LIMIT && record.prefixes.len() <= PREFIXES_LIMIT);
    }
}
