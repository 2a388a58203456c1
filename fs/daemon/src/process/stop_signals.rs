use std::io;

use cairn_report::Failure;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Exit code after a second stop signal.
const FORCED_EXIT_CODE: i32 = 130;

/// Listener for the signals that stop a process: `SIGINT`, `SIGTERM` and `SIGHUP`.
#[derive(Debug)]
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl StopSignals {
    /// Installs the signal handlers. From then on, these signals no longer terminate the process by default.
    pub fn listen() -> Result<Self, Failure> {
        let listen = || -> io::Result<Self> {
            Ok(Self {
                interrupt: signal(SignalKind::interrupt())?,
                terminate: signal(SignalKind::terminate())?,
                hangup: signal(SignalKind::hangup())?,
            })
        };
        listen().map_err(|source| Failure::System { action: "listen for signals", source })
    }

    /// Waits for the next stop signal.
    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hangup.recv() => {}
        }
    }

    /// Waits for the first stop signal. A second signal then exits the process immediately.
    pub async fn first(mut self) {
        self.next().await;
        self.exit_on_next_signal();
    }

    /// Calls `stop` at each stop signal, and completes at the second `SIGINT` or `SIGTERM`. `SIGHUP` is not counted,
    /// because systemd sends it together with `SIGTERM` to the processes of a login session.
    pub async fn repeated(&mut self, stop: impl Fn()) {
        let mut count = 0;
        while count < 2 {
            tokio::select! {
                _ = self.interrupt.recv() => count += 1,
                _ = self.terminate.recv() => count += 1,
                _ = self.hangup.recv() => {}
            }
            stop();
        }
    }

    /// Exits the process immediately, with the exit code of a second stop signal.
    pub fn exit_now() -> ! {
        exit_immediately(FORCED_EXIT_CODE)
    }

    /// Spawns a task that exits the process immediately on the next stop signal.
    pub fn exit_on_next_signal(mut self) {
        cairn_proto::spawn(async move {
            self.next().await;
            Self::exit_now();
        });
    }
}

/// Exits with `code` without running exit handlers, because the static destructors of `RocksDB` abort a process that
/// still has a database open.
fn exit_immediately(code: i32) -> ! {
    // SAFETY: `_exit` does not return, so no code can observe the skipped cleanup.
    #[allow(unsafe_code)]
    unsafe {
        libc::_exit(code)
    }
}
