//! Compatibility with the data and daemons of earlier releases.

mod earlier_formats;
mod mixed_versions;
