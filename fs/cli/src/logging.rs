//! Log levels, formats and files.

mod escaping;
mod file;

use std::io::IsTerminal;
use std::sync::OnceLock;

use cairn_proto::security::AUDIT_TARGET;
use clap::{Args, ValueEnum};
use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload::Handle;
use tracing_subscriber::util::SubscriberInitExt;

use crate::output::Failure;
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

/// Default log filter.
const DEFAULT_FILTER: &str = "info";

/// The current log filter of this process; set when logging is installed.
static LOG_FILTER: OnceLock<ReloadableFilter> = OnceLock::new();

struct ReloadableFilter {
    current: Mutex<String>,
    change: Box<dyn Fn(EnvFilter) -> bool + Send + Sync>,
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
        let lines = lines.with_writer(std::io::stderr).with_env_filter(filter);
        match self.log_format {
            LogFormat::Text => {
                let lines = lines.fmt_fields(EscapedFields).with_ansi(use_color()).with_filter_reloading();
                self.save_reload_handle(lines.reload_handle());
                lines.finish().with(filter_fn(may_be_logged)).init();
            }
            LogFormat::Json => {
                let lines = lines.json().with_filter_reloading();
                self.save_reload_handle(lines.reload_handle());
                lines.finish().with(filter_fn(may_be_logged)).init();
            }
        }
        Ok(())
    }

    fn save_reload_handle<S: 'static>(&self, handle: Handle<EnvFilter, S>) {
        let change = Box::new(move |filter| handle.reload(filter).is_ok());
        LOG_FILTER.get_or_init(|| ReloadableFilter { current: Mutex::new(self.log.clone()), change });
    }
}

/// Returns false for the crate `s3s`, whatever the log filter says. That crate logs whole requests with their
/// signatures at debug level, and every mistake of a client as an error.
fn may_be_logged(metadata: &tracing::Metadata<'_>) -> bool {
    !metadata.target().starts_with("s3s")
}

/// Returns the current log filter, or `None` if logging is not installed.
pub(crate) fn log_levels() -> Option<String> {
    LOG_FILTER.get().map(|levels| levels.current.lock().clone())
}

/// Changes the log levels until the process ends. The audit trail stays on.
pub(crate) fn change_log_levels(text: &str) -> Result<(), Failure> {
    let audit = format!("{AUDIT_TARGET}=info").parse().expect("this is a valid directive");
    let filter = parse_filter(text)?.add_directive(audit);
    if let Some(levels) = LOG_FILTER.get() {
        let mut current = levels.current.lock();
        if (levels.change)(filter) {
            tracing::info!(target: AUDIT_TARGET, before = *current, now = text, "changed the log levels");
            text.clone_into(&mut current);
        }
    }
    Ok(())
}

/// Parses a log filter. `openraft` is silent unless the filter names it, because it warns of every failed heartbeat. The
/// master itself logs unreachable peers and fatal Raft errors.
fn parse_filter(text: &str) -> Result<EnvFilter, Failure> {
    let invalid = |error| Failure::usage(format!("log level {text:?} is not valid: {error}"));
    let filter = EnvFilter::try_new(text).map_err(invalid)?;
    let silence = "openraft=off".parse().expect("this is a valid directive");
    Ok(if text.contains("openraft") { filter } else { filter.add_directive(silence) })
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
