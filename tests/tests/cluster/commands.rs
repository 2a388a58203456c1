//! The command line and the client library.

mod arguments;
mod cluster_settings;
mod command_line;
mod config_check;
mod copies;
mod dev_directories;
mod key_values;
mod library;
mod name_rules;
mod names;
mod option_formats;
mod tree_requests;
mod trees;
mod watch;
