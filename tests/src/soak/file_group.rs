//! A model of a few private keys with a common prefix, and its comparison with the cluster.

use std::collections::BTreeMap;

use super::client::{Client, EXIT_NOT_FOUND, Recorded};
use super::clock::Time;
use super::content::Content;
use super::event::{Access, Comparison, ComparisonKind, Event, GroupState, ListedFile, Place};

/// The start of the prefix of every group that a worker changes.
pub(super) const GROUP_PREFIX: &str = "group";
/// Few names, so that changes hit existing and deleted keys.
const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Debug, Clone)]
pub(super) struct GroupFile {
    pub(super) bytes: Vec<u8>,
    pub(super) mode: u32,
}

/// The expected state of the keys under `prefix`.
#[derive(Debug, Clone, Default)]
pub(super) struct FileGroup {
    pub(super) prefix: String,
    pub(super) files: BTreeMap<String, GroupFile>,
    /// The files that `cairn undelete` must restore.
    pub(super) deleted: BTreeMap<String, GroupFile>,
    /// Number of changes so far.
    pub(super) changes: usize,
}

impl FileGroup {
    pub(super) fn new(prefix: String) -> Self {
        Self { prefix, ..Self::default() }
    }

    /// Returns the keys that the group may use, whether they exist or not.
    pub(super) fn keys(&self) -> [String; NAMES.len()] {
        NAMES.map(|name| format!("{}{name}", self.prefix))
    }

    pub(super) fn pattern(&self) -> String {
        format!("{}*", self.prefix)
    }

    pub(super) fn insert(&mut self, key: String, file: GroupFile) {
        self.deleted.remove(&key);
        self.files.insert(key, file);
    }

    /// Reads the keys at `point`, or in the present, and records the result for the checker. Returns true if it matches
    /// the model.
    pub(super) fn compare(
        &self,
        client: &Client,
        kind: ComparisonKind,
        point: Option<&str>,
        start: Time,
    ) -> Recorded<bool> {
        let (expected, seen) = (self.expected(), self.read(client, point)?);
        let (prefix, point, matches) = (self.prefix.clone(), point.map(str::to_owned), expected == seen);
        let span = client.clock().since(start);
        client.record(&Event::Comparison(Comparison { kind, prefix, point, span, expected, seen }));
        Ok(matches)
    }

    fn expected(&self) -> GroupState {
        let mut state = GroupState::default();
        for (key, GroupFile { bytes, mode }) in &self.files {
            state.listed.push(ListedFile { key: key.clone(), length: bytes.len(), mode: *mode });
            state.contents.insert(key.clone(), Content::describe(bytes));
        }
        state
    }

    /// Lists the prefix and reads each possible key. A point that no longer exists yields an empty state.
    fn read(&self, client: &Client, point: Option<&str>) -> Recorded<GroupState> {
        let target = client.target(Place::CommandLine, &self.prefix, Access::Read)?;
        let at: Vec<&str> = point.into_iter().flat_map(|point| ["--at", point]).collect();
        let run = |arguments: &[&str]| target.command(&[arguments, &at].concat(), &[EXIT_NOT_FOUND]);
        let listed = run(&["ls", "-l", &self.pattern()])?.text().lines().map(parse_long_line).collect();
        let mut contents = BTreeMap::new();
        for key in self.keys() {
            let output = run(&["cat", &key])?;
            if output.succeeded() {
                contents.insert(key, Content::describe(&output.stdout));
            }
        }
        Ok(GroupState { listed, contents })
    }
}

/// Parses a line of `cairn ls -l`, which unlike `--json` includes the mode.
fn parse_long_line(line: &str) -> ListedFile {
    let [mode, _owner, _group, length, _date, _time, key] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("unexpected line from `cairn ls -l`: {line}");
    };
    ListedFile {
        key: key.to_owned(),
        length: length.parse().expect("`cairn ls -l` prints the size as a number"),
        mode: mode.chars().fold(0, |bits, flag| (bits << 1) | u32::from(flag != '-')),
    }
}
