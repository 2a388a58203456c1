//! Process setup shared by the daemons: resource limits, logging, signals and systemd notification.

mod directory_owner;
mod log_fields;
mod log_file;
mod logging;
mod process;
mod process_limits;
mod stop_signals;

pub(crate) use directory_owner::become_directory_owner;
pub(crate) use log_file::open_log;
pub(crate) use log_file::{log_tail, read_tail};
pub(crate) use logging::{LogArguments, LogFormat, change_log_levels, install_logging_from_env, log_levels};
pub(crate) use process::{DAEMON_STOP_TIMEOUT, Process, StopOutcome, daemon_command, kill_with_parent};
pub(crate) use process_limits::{notify_ready, prepare_process};
pub(crate) use stop_signals::StopSignals;
