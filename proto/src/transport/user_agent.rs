//! The headers by which a request and a response name the release of their sender.

use std::sync::LazyLock;

use http::header::{SERVER, USER_AGENT};
use http::{HeaderMap, HeaderValue};

use crate::{Refusal, check_release};

/// Maximum length of the user name and of the host name in the user agent.
const NAME_LIMIT_BYTES: usize = 64;

/// The `user-agent` header of this process: `cairn/<version> (<user>@<host>)`.
pub(super) static USER_AGENT_VALUE: LazyLock<HeaderValue> = LazyLock::new(|| {
    let user = std::env::var("USER").unwrap_or_default();
    let host = crate::host_name();
    let text = format!("cairn/{} ({}@{})", crate::VERSION, sanitize(&user), sanitize(&host));
    HeaderValue::from_str(&text).expect("the user agent contains only sanitized ASCII")
});

/// The `server` header of this process.
pub(super) const SERVER_VALUE: &str = concat!("cairn/", env!("CARGO_PKG_VERSION"));

/// Returns the version of the daemon that has sent a response with `headers`. Release 0.7.0 names none.
pub fn responder_version(headers: &HeaderMap) -> Option<&str> {
    headers.get(SERVER)?.to_str().ok()?.strip_prefix("cairn/")
}

/// Fails if the user agent in `headers` is that of an unsupported release. Other programs pass.
pub(super) fn check_sender(headers: &HeaderMap) -> Result<(), Refusal> {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()?.strip_prefix("cairn/")?.split_once(' '));
    let Some((version, sender)) = agent else { return Ok(()) };
    check_release(format_args!("the process of {:.130}", sender.trim_matches(['(', ')'])), version)
}

/// Truncates a name and removes characters that are unsafe in a header or log line.
fn sanitize(name: &str) -> String {
    let fits = |character: &char| character.is_ascii_alphanumeric() || "-_.".contains(*character);
    name.trim().chars().filter(fits).take(NAME_LIMIT_BYTES).collect()
}

#[cfg(test)]
mod tests {
    use super::{USER_AGENT_VALUE, sanitize};

    #[test]
    fn names_are_sanitized_for_the_header() {
        assert_eq!(sanitize("web-1.example\n"), "web-1.example");
        assert_eq!(sanitize("a b)\u{7}\u{e4}"), "ab");
        assert!(USER_AGENT_VALUE.to_str().unwrap().starts_with("cairn/"));
    }
}
