//! Runs a parsed command, and reports its failure.

use std::io;
use std::num::NonZeroUsize;

use cairn_daemon::process::use_one_malloc_arena;
use cairn_report::{ExitStatus, Failure};
use futures_util::future::LocalBoxFuture;
use tokio::runtime::{Builder, Runtime};

use crate::logging::install_logging_from_env;
use crate::output::console;

/// A command that is ready to run.
pub(crate) struct Invocation {
    /// The prefix of the command's error messages, such as `get photo.jpg`.
    pub(crate) subject: String,
    /// The number of runtime threads, or `None` for one per CPU.
    pub(crate) threads: Option<NonZeroUsize>,
    /// A daemon sets up its own logging.
    pub(crate) is_daemon: bool,
    /// True for a daemon that stores its data in `RocksDB`.
    pub(crate) has_database: bool,
    pub(crate) work: LocalBoxFuture<'static, Result<ExitStatus, Failure>>,
}

impl Invocation {
    pub(crate) fn new(
        subject: impl Into<String>,
        work: impl Future<Output = Result<ExitStatus, Failure>> + 'static,
    ) -> Self {
        let work = Box::pin(work);
        Self { subject: subject.into(), threads: None, is_daemon: false, has_database: false, work }
    }

    pub(crate) fn daemon(self) -> Self {
        Self { is_daemon: true, ..self }
    }

    pub(crate) fn daemon_with_database(self, threads: Option<NonZeroUsize>) -> Self {
        Self { threads, has_database: true, ..self.daemon() }
    }

    /// Marks a command whose only effect is its output, which may be long or endless. It ends when its reader does.
    pub(crate) fn only_printing(self) -> Self {
        let work = self.work;
        let work = Box::pin(async move {
            console::stop_at_closed_pipe();
            work.await
        });
        Self { work, ..self }
    }

    pub(crate) fn single_threaded(self) -> Self {
        Self { threads: Some(NonZeroUsize::MIN), ..self }
    }

    pub(crate) fn run(self) -> ExitStatus {
        if self.has_database {
            use_one_malloc_arena();
        }
        let run = || {
            let runtime =
                runtime(self.threads).map_err(|source| Failure::System { action: "start threads", source })?;
            if !self.is_daemon {
                install_logging_from_env()?;
            }
            runtime.block_on(self.work)
        };
        match run() {
            Ok(status) => status,
            // Only a command that just prints fails for a closed pipe, as in `cairn ls | head`.
            Err(failure) if failure.is_closed_pipe() => ExitStatus::Done,
            Err(failure) => {
                console::fatal(failure.report(&self.subject));
                failure.exit_status()
            }
        }
    }
}

/// Builds the Tokio runtime. A single thread uses the current-thread scheduler, which avoids cross-thread wakeups.
fn runtime(threads: Option<NonZeroUsize>) -> io::Result<Runtime> {
    match threads {
        None => Builder::new_multi_thread().enable_all().build(),
        Some(NonZeroUsize::MIN) => Builder::new_current_thread().enable_all().build(),
        Some(threads) => Builder::new_multi_thread().worker_threads(threads.get()).enable_all().build(),
    }
}
