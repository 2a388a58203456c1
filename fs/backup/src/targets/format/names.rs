//! The names of the objects, relative to the target's prefix. Each starts with the run that wrote it, so no run ever
//! overwrites an object.

use std::fmt;
use std::str::FromStr;

pub(crate) const LISTS: &str = "lists";
pub(crate) const PARTS: &str = "parts";
pub(crate) const PACKS: &str = "packs";
pub(crate) const DAMAGED: &str = "damaged";
/// The directory with the further series of a target.
pub(crate) const SCOPES: &str = "scopes";
/// The highest number that fits the ten digits of a name.
pub(crate) const MAX_NUMBER: u64 = 9_999_999_999;
const RUN_LENGTH: usize = 44;

/// One run of `backup create`. Concurrent and repeated runs share a number. The order is that of their starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RunId {
    pub(crate) number: u64,
    /// The log index of the cluster at the start. The backup has every change up to it.
    pub(crate) log_index: u64,
    pub(crate) random: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PackId {
    pub(crate) run: RunId,
    pub(crate) index: u32,
}

impl RunId {
    /// Returns the run of a part or a pack, from its name in its directory.
    pub(crate) fn of_object(name: &str) -> Option<Self> {
        name.split_at_checked(RUN_LENGTH).filter(|(_, rest)| rest.starts_with('-'))?.0.parse().ok()
    }

    /// Returns the run of a part, from the name of its object.
    pub(crate) fn of_part(object: &str) -> Option<Self> {
        Self::of_object(object.strip_prefix(PARTS)?.strip_prefix('/')?)
    }

    pub(crate) fn manifest(self) -> String {
        format!("{LISTS}/{self}")
    }

    /// Returns the name of the empty part that follows the manifest, and so shows that it has existed.
    pub(crate) fn receipt(self) -> String {
        self.part("done", 0)
    }

    /// Returns the name of the empty part which shows that the number before has a backup, unless a prune deleted both.
    pub(crate) fn link(self) -> String {
        self.part("follows", 0)
    }

    /// Returns the run of a receipt, from its name in its directory.
    pub(crate) fn of_receipt(name: &str) -> Option<Self> {
        Self::of_object(name).filter(|run| run.receipt().ends_with(name))
    }

    pub(crate) fn part(self, stream: &str, index: u32) -> String {
        format!("{PARTS}/{self}-{stream}-{index}")
    }
}

impl PackId {
    pub(crate) fn object(self) -> String {
        format!("{PACKS}/{self}")
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:010}-{:016x}-{:016x}", self.number, self.log_index, self.random)
    }
}

impl fmt::Display for PackId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{:08x}", self.run, self.index)
    }
}

impl FromStr for RunId {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        let [number, log_index, random] = name.split('-').collect::<Vec<_>>().try_into().map_err(drop)?;
        let hex = |digits| u64::from_str_radix(digits, 16).map_err(drop);
        let run = Self { number: number.parse().map_err(drop)?, log_index: hex(log_index)?, random: hex(random)? };
        (name.len() == RUN_LENGTH && run.to_string() == name).then_some(run).ok_or(())
    }
}

impl FromStr for PackId {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        let (run, index) = name.rsplit_once('-').filter(|(_, index)| index.len() == 8).ok_or(())?;
        Ok(Self { run: run.parse()?, index: u32::from_str_radix(index, 16).map_err(drop)? })
    }
}

#[test]
fn only_exact_names_are_recognized() {
    let pack = PackId { run: RunId { number: 7, log_index: 3, random: 0xab }, index: 16 };
    assert_eq!(pack.object(), "packs/0000000007-0000000000000003-00000000000000ab-00000010");
    assert_eq!((pack.to_string().parse(), RunId::of_object(&pack.to_string())), (Ok(pack), Some(pack.run)));
    let run = pack.run.to_string();
    for name in [String::new(), "7-3-ab".to_owned(), run.replacen('0', "+", 1), run.to_uppercase(), format!("{run}c")] {
        assert_eq!((name.parse::<RunId>(), RunId::of_object(&format!("{name}-0"))), (Err(()), None), "{name}");
    }
}
