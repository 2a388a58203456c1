use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

/// A counter of in-flight ingestions and deletions of tables. The store waits for zero before closing the database.
#[derive(Default)]
pub(crate) struct TableTasks {
    running: Mutex<usize>,
    ended: Condvar,
}

/// A guard that counts one task as in flight until it is dropped.
pub(crate) struct TableTask {
    all: Arc<TableTasks>,
}

impl TableTasks {
    pub(crate) fn begin(self: &Arc<Self>) -> TableTask {
        *self.running.lock() += 1;
        TableTask { all: Arc::clone(self) }
    }

    /// Blocks until no task is in flight.
    pub(crate) fn wait(&self) {
        let mut running = self.running.lock();
        self.ended.wait_while(&mut running, |running| *running > 0);
    }
}

impl Drop for TableTask {
    fn drop(&mut self) {
        *self.all.running.lock() -= 1;
        self.all.ended.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::TableTasks;

    #[test]
    fn wait_returns_after_last_task() {
        let tasks = Arc::new(TableTasks::default());
        tasks.wait();
        let task = tasks.begin();
        let ended = Arc::new(AtomicBool::new(false));
        let thread = std::thread::spawn({
            let ended = Arc::clone(&ended);
            move || {
                ended.store(true, Ordering::SeqCst);
                drop(task);
            }
        });
        tasks.wait();
        assert!(ended.load(Ordering::SeqCst));
        thread.join().unwrap();
    }
}
