//! A master's data directory, and the files and databases in it.

pub(super) mod damage;
pub(super) mod database;
pub(super) mod directory;
pub(super) mod durable_files;
pub(super) mod identity;
pub(super) mod journal;
pub(super) mod marker;
