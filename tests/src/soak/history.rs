//! History files: one for each process, with one JSON event on each line.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use super::event::Event;

/// Appends events to a history file. Threads can share it, since each event is one `write` with `O_APPEND`.
#[derive(Debug)]
pub(super) struct Recorder(File);

impl Recorder {
    pub(super) fn create(directory: &Path, process: usize) -> Self {
        let file = File::options().create_new(true).append(true).open(path(directory, process));
        Self(file.expect("the run's directory is writable"))
    }

    pub(super) fn record(&self, event: &Event) {
        let mut line = serde_json::to_vec(event).expect("events can be serialised");
        line.push(b'\n');
        (&self.0).write_all(&line).expect("the history can be written");
    }
}

/// Reads the events that a process has recorded so far.
pub(super) fn load(directory: &Path, process: usize) -> Vec<Event> {
    let text = fs::read_to_string(path(directory, process)).expect("each process creates its history");
    let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    complete.map(|line| serde_json::from_str(line).expect("a history has one event on each line")).collect()
}

fn path(directory: &Path, process: usize) -> PathBuf {
    directory.join(format!("history-{process}.jsonl"))
}
