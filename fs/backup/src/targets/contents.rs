//! The statement of what a backup has, and of what it lacks.

use serde::Serialize;

/// The parts are named as in `--json`.
#[derive(Debug, Serialize)]
pub struct Contents {
    pub contains: Vec<&'static str>,
    pub omits: Vec<Omission>,
}

#[derive(Debug, Serialize)]
pub struct Omission {
    pub parts: Vec<&'static str>,
    pub why: String,
}

impl Contents {
    /// Returns what every backup contains and omits. `snapshots` is the number of those that hold keys of its scope.
    pub(super) fn new(snapshots: u64) -> Self {
        let contains =
            vec!["files", "versions", "locks", "values", "bucket_settings", "cluster_settings", "placement_rules"];
        let why = match snapshots {
            0 => "no backup has them".to_owned(),
            count => format!("no backup has them; these keys have {}", cairn_report::plural(count, "snapshot")),
        };
        Self { contains, omits: vec![Omission { parts: vec!["snapshots", "history", "queued_files"], why }] }
    }

    /// Adds parts that the backup has, unless there is a reason for their `absence`.
    pub(super) fn add(&mut self, parts: &[&'static str], absence: Option<&str>) {
        let Some(why) = absence else { return self.contains.extend(parts) };
        match self.omits.iter_mut().find(|omission| omission.why == why) {
            Some(omission) => omission.parts.extend(parts),
            None => self.omits.push(Omission { parts: parts.to_vec(), why: why.to_owned() }),
        }
    }
}
