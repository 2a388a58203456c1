//! The queue of changed files. Its contents follow from the files before and after each step, whatever the step is.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Model, Tree};
use crate::model::step::{QueueChange, Step, is_directory};

#[derive(Clone, Default)]
pub(in crate::model) struct Queue {
    /// A pattern with one `*`.
    pattern: &'static str,
    counts_removals: bool,
    /// The keys that must be waiting.
    pub due: BTreeSet<String>,
    /// The keys that may be waiting, because a step has replaced their entries, perhaps with the same bytes.
    pub(super) touched: BTreeSet<String>,
    /// True from a restore of the masters until the next run. The recovery may have replaced any entry.
    is_recovered: bool,
}

impl Queue {
    /// Returns true if `key` may be waiting while the cluster has `files`.
    pub(in crate::model) fn allows(&self, key: &str, files: &Tree) -> bool {
        self.selects(key, files) && (self.is_recovered || self.due.contains(key) || self.touched.contains(key))
    }

    fn selects(&self, key: &str, files: &Tree) -> bool {
        let (start, end) = self.pattern.split_once('*').unwrap();
        let matches = key.starts_with(start) && key.ends_with(end) && !is_directory(key);
        matches && (self.counts_removals || regular_contents(files, key).is_some())
    }

    fn follow(mut self, before: &Tree, after: &Tree) -> Self {
        let is_changed = |key: &&String| regular_contents(before, key) != regular_contents(after, key);
        let mut due = std::mem::take(&mut self.due);
        due.extend(before.keys().chain(after.keys()).filter(is_changed).cloned());
        due.retain(|key| self.selects(key, after));
        Self { due, ..self }
    }
}

/// Returns the contents of `key`, unless it is absent or a link.
pub(in crate::model) fn regular_contents<'a>(files: &'a Tree, key: &str) -> Option<&'a Bytes> {
    files.get(key).filter(|file| !file.is_link).map(|file| &file.bytes)
}

impl Model {
    /// Updates the queue after `step` has changed the model from `before`.
    pub(super) fn follow_in_queue(&mut self, step: &Step, before: &Self) {
        let queue = self.queue.take();
        self.queue = match step {
            Step::Queue(QueueChange::Create { pattern, adds_existing, counts_removals }) => {
                let queue = Queue { pattern, counts_removals: *counts_removals, ..Queue::default() };
                Some(if *adds_existing { queue.follow(&Tree::new(), &self.files) } else { queue })
            }
            Step::Queue(QueueChange::Run | QueueChange::FailAndSkip) => queue
                .map(|Queue { pattern, counts_removals, .. }| Queue { pattern, counts_removals, ..Queue::default() }),
            Step::Queue(QueueChange::Delete) => None,
            Step::LoseMasters => {
                let backup = before.master_backup.as_ref().unwrap();
                backup
                    .queue
                    .clone()
                    .map(|saved| Queue { is_recovered: true, ..saved.follow(&backup.files, &self.files) })
            }
            _ => queue.map(|queue| queue.follow(&before.files, &self.files)),
        };
    }
}
