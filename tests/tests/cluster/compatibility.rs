//! Compatibility with the data and daemons of earlier releases.

pub(crate) mod earlier_formats;
mod format_3;
mod format_4;
mod mixed_versions;
mod samples;
mod server_sample;
