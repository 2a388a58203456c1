//! The limits of the calls that treat keys as a tree of directories.

/// The character that separates the names in a path.
pub const DELIMITER: char = '/';

/// Maximum number of keys, including markers, that one command renames. A larger directory moves in batches.
pub const DIRECTORY_RENAME_LIMIT: usize = 12_000;

/// Maximum number of markers whose times one request advances.
pub const DIRECTORY_TOUCHES_LIMIT: usize = 256;
