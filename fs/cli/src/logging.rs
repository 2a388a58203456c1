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

use crate::output::{Failure, LeveledStderr};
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

/// The prefixes of the log targets of earlier releases, each with its present name.
const FORMER_TARGETS: [(&str, &str); 8] = [
    ("cairn_fs", "cairn_mount"),
    ("cairn_fs::cache", "cairn_client::cache"),
    ("cairn_fs::client", "cairn_client"),
    // The colons exclude the target of the request log.
    ("cairn_fs::s3::", "cairn_s3::"),
    ("cairn_fs::cli::", "cairn_cli::"),
    ("cairn_fs::cli::s3", "cairn_s3::daemon"),
    ("cairn_fs::cli::service", "cairn_cli::process"),
    ("cairn_fs::cli::mount::description", "cairn_cli::mount_description"),
];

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
        let lines = lines.with_writer(LeveledStderr(tracing::Level::INFO)).with_env_filter(filter);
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
    let filter = EnvFilter::try_new(with_present_targets(text)).map_err(invalid)?;
    let silence = "openraft=off".parse().expect("this is a valid directive");
    Ok(if text.contains("openraft") { filter } else { filter.add_directive(silence) })
}

/// Repeats each directive for `cairn_fs` with the targets that its modules have now.
fn with_present_targets(text: &str) -> String {
    let former = text.split(',').map(str::trim).filter(|directive| directive.starts_with("cairn_fs"));
    let mut former: Vec<_> = former.map(|text| text.split_at(text.find(['[', '=']).unwrap_or(text.len()))).collect();
    // The last directive for a target applies, and the most specific one must.
    former.sort_by_key(|(target, _)| target.len());
    let present = former.into_iter().flat_map(|(target, rest)| {
        FORMER_TARGETS.iter().filter_map(move |(old, new)| {
            let module = if old.starts_with(target) { "" } else { target.strip_prefix(old)? };
            Some(format!("{new}{module}{rest},"))
        })
    });
    present.collect::<String>() + text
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

#[test]
fn filters_of_earlier_releases_select_the_same_components() {
    for (filter, expected) in [
        (DEFAULT_FILTER, ""),
        ("cairn_fs=debug", "client fuse filesystem s3 daemon cli"),
        ("cairn_fs::client=trace", "client"),
        ("cairn_fs::client::reading", "client"),
        ("cairn_fs::client::writing=debug", ""),
        ("info,cairn_fs::fuse=debug", "fuse"),
        ("cairn_fs::client=off,cairn_fs::s3=info,cairn_fs=debug", "fuse filesystem daemon cli"),
        ("cairn_fs::cli::s3=debug,cairn_fs::cli::server=debug", "daemon cli"),
        ("cairn_mount=info,cairn_fs=debug", "client s3 daemon cli"),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt().with_env_filter(parse_filter(filter).unwrap()).with_ansi(false);
        tracing::subscriber::with_default(log.with_writer(file.reopen().unwrap()).finish(), || {
            tracing::debug!(target: "cairn_client::reading", "client");
            tracing::debug!(target: "cairn_mount::fuse::adapter", "fuse");
            tracing::debug!(target: "cairn_mount::filesystem", "filesystem");
            tracing::debug!(target: "cairn_s3", "request");
            tracing::debug!(target: "cairn_s3::uploads", "s3");
            tracing::debug!(target: "cairn_s3::daemon::connection", "daemon");
            tracing::debug!(target: "cairn_cli::server", "cli");
            tracing::debug!(target: "cairn_master", "master");
        });
        let logged = std::fs::read_to_string(file.path()).unwrap();
        let messages: Vec<_> = logged.lines().filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(messages.join(" "), expected, "{filter}");
    }
}
