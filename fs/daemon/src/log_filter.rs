//! The log filter of this process. It can change at run time.

use std::sync::OnceLock;

use cairn_proto::security::AUDIT_TARGET;
use cairn_report::Failure;
use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::reload::Handle;

/// Default log filter.
pub const DEFAULT_FILTER: &str = "info";

/// The current log filter of this process; set when logging is installed.
static LOG_FILTER: OnceLock<ReloadableFilter> = OnceLock::new();

struct ReloadableFilter {
    current: Mutex<String>,
    change: Box<dyn Fn(EnvFilter) -> bool + Send + Sync>,
}

/// Records the installed filter, whose source is `text`, so that [`change_log_levels`] can replace it.
pub fn save_reload_handle<S: 'static>(text: &str, handle: Handle<EnvFilter, S>) {
    let change = Box::new(move |filter| handle.reload(filter).is_ok());
    LOG_FILTER.get_or_init(|| ReloadableFilter { current: Mutex::new(text.to_owned()), change });
}

/// Returns the current log filter, or `None` if logging is not installed.
pub fn log_levels() -> Option<String> {
    LOG_FILTER.get().map(|levels| levels.current.lock().clone())
}

/// Changes the log levels until the process ends. The audit trail stays on.
pub fn change_log_levels(text: &str) -> Result<(), Failure> {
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
pub fn parse_filter(text: &str) -> Result<EnvFilter, Failure> {
    let invalid = |error| Failure::usage(format!("log level {text:?} is not valid: {error}"));
    let filter = EnvFilter::try_new(text).map_err(invalid)?;
    let silence = "openraft=off".parse().expect("this is a valid directive");
    Ok(if text.contains("openraft") { filter } else { filter.add_directive(silence) })
}
