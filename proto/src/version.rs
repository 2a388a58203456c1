use std::sync::OnceLock;

/// The Cairn version of this build.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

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
