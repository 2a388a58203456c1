use std::io::IsTerminal;
use std::sync::OnceLock;

use cairn_proto::security::AUDIT_TARGET;
use clap::{Args, ValueEnum};
use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::reload::Handle;

use super::log_fields::EscapedFields;
use crate::cli::output::{Failure, InvalidLogFilter};

/// Form of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// For people.
    Text,
    /// One object a line.
    Json,
}

/// What daemons log unless they are told otherwise: openraft tells every heartbeat at `info`.
const DEFAULT_FILTER: &str = "info,openraft=warn";

/// What this process logs, once it does.
static LEVELS: OnceLock<Levels> = OnceLock::new();

struct Levels {
    said: Mutex<String>,
    change: Box<dyn Fn(EnvFilter) -> bool + Send + Sync>,
}

/// Options of every daemon.
#[derive(Debug, Clone, Args)]
pub(crate) struct LogArguments {
    /// Level, or levels by module: `info`, `cairn_node=debug,warn`
    #[arg(long, env = "CAIRN_LOG", value_name = "LEVEL", default_value = DEFAULT_FILTER)]
    pub(crate) log: String,

    /// Form of log lines
    #[arg(long, value_enum, ignore_case = true, default_value_t = LogFormat::Text)]
    pub(crate) log_format: LogFormat,
}

impl LogArguments {
    /// Sends the log of this process to standard error from now on.
    pub(crate) fn install(&self) -> Result<(), Failure> {
        let filter = parsed(&self.log)?;
        // To standard error as well, where a second failure would be a panic.
        let lines = tracing_subscriber::fmt().log_internal_errors(false);
        let lines = lines.with_writer(std::io::stderr).with_env_filter(filter);
        match self.log_format {
            LogFormat::Text => {
                let lines = lines.fmt_fields(EscapedFields).with_ansi(colours()).with_filter_reloading();
                self.keep(lines.reload_handle());
                lines.init();
            }
            LogFormat::Json => {
                let lines = lines.json().with_filter_reloading();
                self.keep(lines.reload_handle());
                lines.init();
            }
        }
        Ok(())
    }

    fn keep<S: 'static>(&self, handle: Handle<EnvFilter, S>) {
        let change = Box::new(move |filter| handle.reload(filter).is_ok());
        LEVELS.get_or_init(|| Levels { said: Mutex::new(self.log.clone()), change });
    }
}

/// The levels that this process logs at.
pub(crate) fn log_levels() -> Option<String> {
    LEVELS.get().map(|levels| levels.said.lock().clone())
}

/// Changes the log levels until the process ends. The audit trail stays on.
pub(crate) fn change_log_levels(text: &str) -> Result<(), InvalidLogFilter> {
    let audit = format!("{AUDIT_TARGET}=info").parse().expect("this is a valid directive");
    let filter = parsed(text)?.add_directive(audit);
    if let Some(levels) = LEVELS.get() {
        let mut said = levels.said.lock();
        if (levels.change)(filter) {
            tracing::info!(target: AUDIT_TARGET, before = *said, now = text, "changed the log levels");
            text.clone_into(&mut said);
        }
    }
    Ok(())
}

fn parsed(text: &str) -> Result<EnvFilter, InvalidLogFilter> {
    EnvFilter::try_new(text).map_err(|source| InvalidLogFilter { filter: text.to_owned(), source })
}

/// For commands that are no daemons: logs to standard error if `CAIRN_LOG` is set, and not otherwise.
pub(crate) fn install_if_asked() -> Result<(), Failure> {
    match std::env::var("CAIRN_LOG") {
        Ok(log) => LogArguments { log, log_format: LogFormat::Text }.install(),
        Err(_) => Ok(()),
    }
}

fn colours() -> bool {
    std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}
