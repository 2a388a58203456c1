//! The web console: its HTTP routes on real daemons, and its pages in a browser.

mod browser;
mod files;
mod large_sets;
mod reports;
mod rights;
mod sign_in;
pub(crate) mod tab;
