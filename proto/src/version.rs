//! The version of this build, and the releases that it works with.

use std::fmt::Display;
use std::sync::OnceLock;

use crate::Refusal;

/// The Cairn version of this build.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The major and minor version of the oldest release whose daemons and clients work with this one.
const OLDEST_PEER: (u32, u32) = (0, 7);

static WITH_COMMIT: OnceLock<String> = OnceLock::new();

/// Records the commit that the program was built from; later calls have no effect. The program sets it at run time, so
/// that a new commit rebuilds no library.
#[doc(hidden)]
pub fn set_commit(commit: &str) {
    WITH_COMMIT.get_or_init(|| format!("{VERSION}+{commit}"));
}

/// Returns [`VERSION`], with the commit if it is known: `0.4.0+1b6b895`.
pub fn build_version() -> &'static str {
    WITH_COMMIT.get().map_or(VERSION, String::as_str)
}

/// Fails unless `version`, which `peer` has reported, is the oldest supported release or a later one.
pub fn check_release(peer: impl Display, version: &str) -> Result<(), Refusal> {
    let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    match numbers.next().zip(numbers.next()) {
        Some(release) if release >= OLDEST_PEER => Ok(()),
        _ => Err(older_release(peer, version)),
    }
}

/// Returns the refusal of a peer before the oldest supported release. `version` is empty if it is unknown.
pub fn older_release(peer: impl Display, version: &str) -> Refusal {
    let oldest = format!("{}.{}.0", OLDEST_PEER.0, OLDEST_PEER.1);
    let found = if version.is_empty() { "an earlier release".to_owned() } else { format!("Cairn {version:.64}") };
    // The clients and nodes of every release show this variant as it is, and do not retry.
    Refusal::NodeRefused {
        why: format!(
            "{peer} runs {found}, but its peer needs release {oldest} or later; upgrade it. An older cluster must \
             pass through {oldest}, or be stopped and upgraded as a whole"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::{build_version, check_release};

    #[test]
    fn only_releases_before_the_oldest_supported_one_are_refused() {
        for version in [build_version(), "0.7.0", "0.7.0-gitf0b698c+f0b698c", "0.10.0", "1.0.0"] {
            assert_eq!(check_release("node a", version), Ok(()), "{version}");
        }
        for (version, named) in [("0.6.0+ac02172", "Cairn 0.6.0+ac02172"), ("0.1.0", "Cairn 0.1.0"), ("", "an earlier")]
        {
            let message = check_release("node a", version).unwrap_err().to_string();
            assert!(message.starts_with(&format!("node a runs {named}")), "{message}");
            assert!(message.contains("needs release 0.7.0 or later; upgrade it"), "{message}");
        }
    }
}
