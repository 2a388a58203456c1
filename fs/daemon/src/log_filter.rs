//! The log filter of this process. It can change at run time, and accepts the targets of earlier releases.

use std::sync::OnceLock;

use cairn_proto::security::AUDIT_TARGET;
use cairn_report::Failure;
use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::reload::Handle;

/// Default log filter.
pub const DEFAULT_FILTER: &str = "info";

/// The prefixes of the log targets in `cairn_fs` before its split, each with the name that it got then.
const FORMER_FS_TARGETS: [(&str, &str); 8] = [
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

/// The prefixes of the log targets in `cairn_cli` before its split, each with its present name.
const FORMER_CLI_TARGETS: [(&str, &str); 6] = [
    ("cairn_cli::key_prefix", "cairn_cli::arguments::key_prefix"),
    ("cairn_cli::master", "cairn_cli::commands::master"),
    ("cairn_cli::monitoring", "cairn_monitoring"),
    ("cairn_cli::mount", "cairn_cli::commands::mount"),
    ("cairn_cli::process", "cairn_daemon::process"),
    ("cairn_cli::server", "cairn_server"),
];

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
    let filter = EnvFilter::try_new(with_present_targets(text)).map_err(invalid)?;
    let silence = "openraft=off".parse().expect("this is a valid directive");
    Ok(if text.contains("openraft") { filter } else { filter.add_directive(silence) })
}

/// Repeats each directive for `cairn_fs` or `cairn_cli` with the targets that its modules have now.
fn with_present_targets(text: &str) -> String {
    with_renamed_targets(&with_renamed_targets(text, "cairn_fs", &FORMER_FS_TARGETS), "cairn_cli", &FORMER_CLI_TARGETS)
}

/// Repeats each directive for the crate `root` with the new names of the targets that it selects.
fn with_renamed_targets(text: &str, root: &str, renamed: &[(&str, &str)]) -> String {
    let former = text.split(',').map(str::trim).filter(|directive| directive.starts_with(root));
    let mut former: Vec<_> = former.map(|text| text.split_at(text.find(['[', '=']).unwrap_or(text.len()))).collect();
    // The last directive for a target applies, and the most specific one must.
    former.sort_by_key(|(target, _)| target.len());
    let present = former.into_iter().flat_map(|(target, rest)| {
        renamed.iter().filter_map(move |(old, new)| {
            let module = if old.starts_with(target) { "" } else { target.strip_prefix(old)? };
            // A directive that still selects the module needs no copy, which would override more specific ones.
            (!new.starts_with(target)).then(|| format!("{new}{module}{rest},"))
        })
    });
    present.collect::<String>() + text
}

#[test]
fn filters_of_earlier_releases_select_the_same_components() {
    for (filter, expected) in [
        (DEFAULT_FILTER, ""),
        ("cairn_fs=debug", "client fuse filesystem s3 daemon cli http process mount"),
        ("cairn_fs::client=trace", "client"),
        ("cairn_fs::client::reading", "client"),
        ("cairn_fs::client::writing=debug", ""),
        ("info,cairn_fs::fuse=debug", "fuse"),
        ("cairn_fs::client=off,cairn_fs::s3=info,cairn_fs=debug", "fuse filesystem daemon cli http process mount"),
        ("cairn_fs::cli::s3=debug,cairn_fs::cli::server=debug", "daemon cli"),
        ("cairn_mount=info,cairn_fs=debug", "client s3 daemon cli http process mount"),
        ("cairn_cli::server=debug", "cli"),
        ("cairn_cli::server::daemon=debug,cairn_cli::monitoring=debug", "cli http"),
        ("cairn_cli::server=info,cairn_cli::=debug", "http process mount"),
        ("cairn_fs::cli::service=debug", "process"),
        ("cairn_cli::mount=debug", "mount"),
        ("cairn_fs::cli::mount::guard=debug", "mount"),
        ("cairn_cli=info,cairn_cli::commands=debug", "mount"),
        ("cairn_client=debug", "client"),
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
            tracing::debug!(target: "cairn_server::daemon", "cli");
            tracing::debug!(target: "cairn_monitoring::master", "http");
            tracing::debug!(target: "cairn_daemon::process::startup", "process");
            tracing::debug!(target: "cairn_cli::commands::mount::guard", "mount");
            tracing::debug!(target: "cairn_master", "master");
        });
        let logged = std::fs::read_to_string(file.path()).unwrap();
        let messages: Vec<_> = logged.lines().filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(messages.join(" "), expected, "{filter}");
    }
}
