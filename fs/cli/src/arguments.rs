//! The argument types that several commands accept, with their parsers and checks.

pub(crate) mod backup_target;
pub(crate) mod cache;
pub(crate) mod history_point;
pub(crate) mod time_parser;
