//! Compatibility with the data and daemons of earlier releases.

mod bucket_samples;
mod earlier_formats;
mod format_3;
mod format_4;
mod format_5;
mod format_6;
mod format_7;
mod format_8;
mod hosts_sample;
mod locked_sample;
mod mixed_versions;
pub(crate) mod samples;
mod server_sample;
