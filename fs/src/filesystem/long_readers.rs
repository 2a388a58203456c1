use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Inode;
use super::kernel_cache::{Forgotten, KernelCache};
use super::kernel_pages::Reader;

/// A file that is open for so long may be followed: whether its reader asks for its attributes again is then of interest.
const LONG: Duration = Duration::from_secs(1);
/// Readers that are watched for it.
const READERS_LIMIT: usize = 65_536;

/// Handles that read, since their opening. The kernel forgets the attributes of what stays open, so that a program that asks
/// for them again and again is heard.
pub(super) struct LongReaders<B> {
    opened: Mutex<VecDeque<OpenedReader<B>>>,
    added: Notify,
}

struct OpenedReader<B> {
    at: Instant,
    inode: Inode,
    reader: Weak<Reader<B>>,
}

impl<B> LongReaders<B> {
    pub(super) fn new() -> Self {
        Self { opened: Mutex::default(), added: Notify::new() }
    }

    pub(super) fn add(&self, inode: Inode, reader: &Arc<Reader<B>>, now: Instant) {
        let mut opened = self.opened.lock();
        if opened.len() < READERS_LIMIT {
            opened.push_back(OpenedReader { at: now, inode, reader: Arc::downgrade(reader) });
        }
        if opened.len() == 1 {
            self.added.notify_one();
        }
    }

    /// Runs until dropped.
    pub(super) async fn watch(self: Arc<Self>, kernel: Arc<KernelCache>) {
        loop {
            let Some(first) = self.opened.lock().front().map(|opened| opened.at) else {
                self.added.notified().await;
                continue;
            };
            tokio::time::sleep_until(first + LONG).await;
            let long = self.take_opened_before(Instant::now() - LONG);
            if let Some(kernel) = kernel.kernel() {
                for inode in long {
                    kernel.forget(Forgotten::Attributes(inode)).await;
                }
            }
        }
    }

    /// Inodes of those that are still open.
    fn take_opened_before(&self, limit: Instant) -> Vec<Inode> {
        let mut opened = self.opened.lock();
        let count = opened.partition_point(|opened| opened.at <= limit);
        opened.drain(..count).filter(|opened| opened.reader.strong_count() > 0).map(|opened| opened.inode).collect()
    }
}
