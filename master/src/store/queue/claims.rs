use std::collections::BTreeMap;

use bytes::Bytes;

use super::super::{Command, Expected, Operation};

/// The lock mode that a command needs for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LockMode {
    /// The command only checks a condition on the key.
    Condition,
    /// The command writes the key without reading it.
    BlindWrite,
    /// The command both checks and writes the key.
    Exclusive,
}

/// The keys that a command uses, with a lock mode for each.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims {
    modes: BTreeMap<Bytes, LockMode>,
}

impl LockMode {
    /// Returns true if commands in these two modes may run concurrently.
    pub(super) fn is_compatible_with(self, other: Self) -> bool {
        self == other && self != Self::Exclusive
    }

    fn and(self, other: Self) -> Self {
        if self == other { self } else { Self::Exclusive }
    }
}

impl Claims {
    /// Derives the claims of a command. The limit of a length or a counter claims nothing, because it is checked at
    /// apply time and appends or additions need not wait for each other. `PutAtIndex` claims nothing, because its key
    /// is unique.
    pub fn of(command: &Command) -> Self {
        let mut claims = Self::default();
        for operation in command.operations() {
            match operation {
                Operation::If { expected: Expected::AtMostBytes(_), .. } | Operation::PutAtIndex { .. } => {}
                Operation::If { key, .. } => claims.add(key, LockMode::Condition),
                Operation::PutIf { key, .. } => claims.add(key, LockMode::Exclusive),
                Operation::Put { key, .. }
                | Operation::Delete { key }
                | Operation::Append { key, .. }
                | Operation::Add { key, .. } => {
                    claims.add(key, LockMode::BlindWrite);
                }
            }
        }
        claims
    }

    /// Drops the claims of the keys that begin with one of `prefixes`.
    pub(crate) fn without(mut self, prefixes: &[&[u8]]) -> Self {
        self.modes.retain(|key, _| !prefixes.iter().any(|prefix| key.starts_with(prefix)));
        self
    }

    /// Returns true if a claimed key begins with `prefix`.
    pub fn has_key_under(&self, prefix: &Bytes) -> bool {
        self.modes.range::<Bytes, _>(prefix..).next().is_some_and(|(key, _)| key.starts_with(prefix))
    }

    /// Returns true if these claims include all of `others`.
    pub(super) fn cover(&self, others: &Self) -> bool {
        others
            .modes
            .iter()
            .all(|(key, mode)| self.modes.get(key).is_some_and(|held| held == mode || *held == LockMode::Exclusive))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Bytes, LockMode)> {
        self.modes.iter().map(|(key, mode)| (key, *mode))
    }

    fn add(&mut self, key: &Bytes, mode: LockMode) {
        self.modes.entry(key.clone()).and_modify(|before| *before = before.and(mode)).or_insert(mode);
    }
}

#[cfg(test)]
mod tests {
    use super::{Claims, Command, Expected, LockMode};

    fn modes(command: &Command) -> Vec<(&'static str, LockMode)> {
        let names = ["a", "b", "c"];
        let claims = Claims::of(command);
        names.into_iter().filter_map(|name| Some((name, *claims.modes.get(name.as_bytes())?))).collect()
    }

    #[test]
    fn lock_mode_depends_on_operations() {
        let mut command = Command::new();
        command.require("a", Expected::Present).put("b", "1").put_if("c", "2", Expected::Version(3));
        assert_eq!(
            modes(&command),
            [("a", LockMode::Condition), ("b", LockMode::BlindWrite), ("c", LockMode::Exclusive)]
        );
        command.delete("a").append("b", "3");
        assert_eq!(
            modes(&command),
            [("a", LockMode::Exclusive), ("b", LockMode::BlindWrite), ("c", LockMode::Exclusive)]
        );
    }

    #[test]
    fn append_with_length_limit_is_blind_write() {
        let mut command = Command::new();
        command.require("a", Expected::AtMostBytes(10)).append("a", "1").put_at_index("b", "2");
        assert_eq!(modes(&command), [("a", LockMode::BlindWrite)]);
    }

    #[test]
    fn claims_cover_subsets_and_weaker_modes() {
        let claims = |build: fn(&mut Command)| {
            let mut command = Command::new();
            build(&mut command);
            Claims::of(&command)
        };
        let held = claims(|command| {
            command.put_if("a", "1", Expected::Absent).put("b", "2");
        });
        assert!(held.cover(&claims(|command| {
            command.require("a", Expected::Absent).put("b", "3");
        })));
        assert!(!held.cover(&claims(|command| {
            command.require("b", Expected::Absent);
        })));
        assert!(!held.cover(&claims(|command| {
            command.put("c", "1");
        })));
    }
}
