//! Starts a request on the FUSE thread, and makes it a task only when it is woken. A request that waits for one
//! response thus wakes no other thread before that response arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;

/// Maximum number of polls on the FUSE thread. `FuturesUnordered` wakes itself in its first poll.
const INLINE_POLLS: usize = 2;
/// Duration of [`LazySpawner::keep_early_timer`]. It is shorter than the timeouts that a request starts with.
const EARLY_TIMER: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct LazySpawner {
    pub(super) runtime: Handle,
    /// Locked for reading while a thread relies on a runtime that is not shutting down.
    may_poll: RwLock<bool>,
    has_early_timer: AtomicBool,
}

/// Lets the FUSE threads poll operations themselves until it is dropped.
///
/// Those threads outlive a mount that is still in use, and Tokio panics if they poll a timer during its shutdown. So
/// this value must be dropped before the runtime. Later requests go to tasks, and fail with EIO once those cannot run.
#[derive(Debug)]
pub(super) struct PollingPermit(Arc<LazySpawner>);

impl Drop for PollingPermit {
    fn drop(&mut self) {
        *self.0.may_poll.write() = false;
    }
}

struct LazyTask {
    spawner: Arc<LazySpawner>,
    state: Mutex<TaskState>,
}

#[derive(Default)]
struct TaskState {
    is_woken: bool,
    /// The request, between its last poll on the FUSE thread and its wakeup.
    waiting: Option<BoxFuture<'static, ()>>,
}

impl LazySpawner {
    pub(super) fn new(runtime: Handle) -> (Arc<Self>, PollingPermit) {
        let spawner = Arc::new(Self { runtime, may_poll: RwLock::new(true), has_early_timer: AtomicBool::new(false) });
        (Arc::clone(&spawner), PollingPermit(spawner))
    }

    /// Runs `request` on this thread until it has to wait. It must also wait for a timer, so that a shutdown of the
    /// runtime wakes and drops it.
    pub(super) fn start(self: &Arc<Self>, mut request: BoxFuture<'static, ()>) {
        if let Some(_running) = self.may_poll.try_read().filter(|may_poll| **may_poll) {
            let _within_runtime = self.runtime.enter();
            let task = Arc::new(LazyTask { spawner: Arc::clone(self), state: Mutex::default() });
            let waker = Waker::from(Arc::clone(&task));
            for _ in 0..INLINE_POLLS {
                if request.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                    return;
                }
                self.keep_early_timer();
                let mut state = task.state.lock();
                if !std::mem::take(&mut state.is_woken) {
                    state.waiting = Some(request);
                    return;
                }
            }
        }
        self.runtime.spawn(request);
    }

    /// Keeps a timer that expires before those of the next requests. Tokio wakes a thread for each new earliest timer.
    fn keep_early_timer(self: &Arc<Self>) {
        if !self.has_early_timer.swap(true, Ordering::Relaxed) {
            let spawner = Arc::clone(self);
            self.runtime.spawn(async move {
                tokio::time::sleep(EARLY_TIMER).await;
                spawner.has_early_timer.store(false, Ordering::Relaxed);
            });
        }
    }
}

impl Wake for LazyTask {
    fn wake(self: Arc<Self>) {
        let before = std::mem::replace(&mut *self.state.lock(), TaskState { is_woken: true, waiting: None });
        let Some(request) = before.waiting else { return };
        if let Some(_running) = self.spawner.may_poll.try_read().filter(|may_poll| **may_poll) {
            self.spawner.runtime.spawn(request);
            return;
        }
        // A runtime that has shut down drops the request in `spawn`, which may need a lock that this thread holds.
        let runtime = self.spawner.runtime.clone();
        std::thread::spawn(move || drop(runtime.spawn(request)));
    }
}
