//! A daemon's process: resource limits, its user, signals, systemd notification and child processes.

mod child;
mod descendants;
mod directory_owner;
mod group_guard;
mod keeper;
mod startup;
mod stop_signals;

pub use child::{DAEMON_STOP_TIMEOUT, Process, StopOutcome, daemon_command, kill_with_parent};
pub use directory_owner::become_directory_owner;
pub use keeper::{KEEPER_ARGUMENT, Keeper, keep_command};
pub use startup::{
    NOTIFY_STDOUT, OpenFileLimits, is_supervised, notify_ready, prepare_process, raise_open_file_limit,
    use_one_malloc_arena,
};
pub use stop_signals::StopSignals;
