//! Log levels, formats and files.

mod escaping;
mod file;

use std::io::IsTerminal;

use cairn_daemon::log_filter::{DEFAULT_FILTER, parse_filter, save_reload_handle};
use cairn_report::Failure;
use clap::{Args, ValueEnum};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::output::LeveledStderr;
use escaping::EscapedFields;

pub(crate) use file::{log_tail, open_log, read_tail};

/// Output format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}

/// Logging options shared by all daemons.
#[derive(Debug, Clone, Args)]
pub(crate) struct LogArguments {
    /// Log level, or levels by module: `info`, `cairn_node=debug,warn`
    #[arg(long, env = "CAIRN_LOG", value_name = "LEVEL", default_value = DEFAULT_FILTER)]
    pub(crate) log: String,

    /// Format of log lines
    #[arg(long, value_enum, ignore_case = true, default_value_t = LogFormat::Text)]
    pub(crate) log_format: LogFormat,
}

impl LogArguments {
    /// Installs the global logger, which writes to standard error.
    pub(crate) fn install(&self) -> Result<(), Failure> {
        let filter = parse_filter(&self.log)?;
        // Do not report logging errors: they also go to standard error, where a second write failure would panic.
        let lines = tracing_subscriber::fmt().log_internal_errors(false);
        let lines = lines.with_writer(LeveledStderr(tracing::Level::INFO)).with_env_filter(filter);
        match self.log_format {
            LogFormat::Text => {
                let lines = lines.fmt_fields(EscapedFields).with_ansi(use_color()).with_filter_reloading();
                save_reload_handle(&self.log, lines.reload_handle());
                lines.finish().with(filter_fn(may_be_logged)).init();
            }
            LogFormat::Json => {
                let lines = lines.json().with_filter_reloading();
                save_reload_handle(&self.log, lines.reload_handle());
                lines.finish().with(filter_fn(may_be_logged)).init();
            }
        }
        Ok(())
    }
}

/// Returns false for the crate `s3s`, whatever the log filter says. That crate logs whole requests with their
/// signatures at debug level, and every mistake of a client as an error.
fn may_be_logged(metadata: &tracing::Metadata<'_>) -> bool {
    !metadata.target().starts_with("s3s")
}

/// Installs logging to standard error if `CAIRN_LOG` is set. Used by commands that are not daemons.
pub(crate) fn install_logging_from_env() -> Result<(), Failure> {
    match std::env::var("CAIRN_LOG") {
        Ok(log) => LogArguments { log, log_format: LogFormat::Text }.install(),
        Err(_) => Ok(()),
    }
}

fn use_color() -> bool {
    std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}
