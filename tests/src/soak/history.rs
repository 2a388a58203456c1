//! History files. Each process writes its own file, with one JSON event per line.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use super::event::Event;

/// A writer of one history file. Threads can share it, since each event is a single `write` with `O_APPEND`.
#[derive(Debug)]
pub(super) struct Recorder(File);

impl Recorder {
    pub(super) fn create(directory: &Path, process: usize) -> Self {
        let file = File::options().create_new(true).append(true).open(path(directory, process));
        Self(file.expect("cannot create the history file"))
    }

    pub(super) fn record(&self, event: &Event) {
        let mut line = serde_json::to_vec(event).expect("events serialize to JSON");
        line.push(b'\n');
        (&self.0).write_all(&line).expect("cannot write the history file");
    }
}

/// Reads the events that a process has recorded so far.
pub(super) fn load(directory: &Path, process: usize) -> Vec<Event> {
    let text = fs::read_to_string(path(directory, process)).expect("cannot read the history file");
    let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    complete.map(|line| serde_json::from_str(line).expect("invalid event in the history file")).collect()
}

fn path(directory: &Path, process: usize) -> PathBuf {
    directory.join(format!("history-{process}.jsonl"))
}
