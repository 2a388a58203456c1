//! Decides which keys the text of a key selects. Every function here is pure.

use cairn_client::prefix_spelling::ends_inside_name;
use cairn_proto::records::{DELIMITER, Key, escape_pattern, literal_start};
use cairn_report::quote;
use cairn_undo::key_streams::directory_prefix;

/// Marks a key, whatever the working directory is. The key of an S3 object is `BUCKET/NAME`, so its URL names it.
pub(crate) const KEY_SCHEME: &str = "s3://";

/// The kind of object that an argument names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// A file or a directory. A symbolic link stands for itself.
    Entry,
    /// Like [`Self::Entry`], for one that the command deletes, moves or reverts.
    Changed,
    /// A file to read, through any symbolic link.
    Contents,
    /// The new name of a file, or the directory that receives it.
    NewName,
    /// A file to write, through any symbolic link, or the directory that receives it.
    Destination,
    /// Like [`Self::Entry`], for the source of a copy: `DIR/.` is the directory.
    Source,
    /// Like [`Self::NewName`], for the copy of a tree, which has the form of a path: `./a` is `a`, and `/a` is refused.
    Target,
    /// Like [`Self::Target`], for the copy of a file, which is written through any symbolic link.
    FileTarget,
    /// A directory, or with a final `*` all keys that begin with the text.
    Prefix,
    /// A prefix that protects or limits keys, and so must be able to match.
    Rule,
    Pattern,
    /// A pattern that must be able to match. A final `/` selects whole directories.
    PatternRule,
}

impl Role {
    /// Returns whether the command may create a file or a directory of this name.
    pub(super) const fn creates(self) -> bool {
        matches!(self, Self::NewName | Self::Destination | Self::Target | Self::FileTarget)
    }

    /// Returns whether `text` has a character with which this role selects several names.
    pub(super) fn is_wildcard(self, text: &str) -> bool {
        match self {
            Self::Prefix | Self::Rule => text.contains(['*', '?']),
            Self::Pattern | Self::PatternRule => literal_start(text) != text,
            _ => false,
        }
    }
}

/// The way in which a key was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Without a mark, so that it may be a mistaken path or URL.
    Plain,
    /// After [`KEY_SCHEME`].
    Explicit,
    /// In the command of a queue, with a wildcard of the script's own.
    Queued,
    /// No character has a special meaning.
    Literal,
}

/// The object that a mount shows at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Seen {
    /// The name is a key, which a file and a directory can share.
    Unknown,
    Nothing,
    File,
    Directory,
}

/// The keys that an argument selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Meaning {
    /// The key if the argument names a file or a marker.
    pub(super) key: String,
    /// The start of the keys if it names a directory. Equals `key` if its form allows no file.
    pub(super) prefix: String,
    /// Present if the argument has a wildcard.
    pub(super) pattern: Option<String>,
    pub(super) seen: Seen,
}

impl Meaning {
    /// Reads the key that consists of the literal `start`, and of `text`. The error continues a sentence about `text`.
    pub(super) fn of_key(start: &str, text: &str, role: Role, style: Style) -> Result<Self, String> {
        let text = if style == Style::Plain { without_dots(text, role) } else { text };
        let key = format!("{start}{text}");
        let mut meaning = Self { prefix: directory_prefix(&key), key, pattern: None, seen: Seen::Unknown };
        if style == Style::Literal {
            return Ok(meaning);
        }
        check(text, role, style)?;
        match role {
            Role::Prefix | Role::Rule if text.ends_with('*') => {
                meaning.key.pop();
                meaning.prefix.clone_from(&meaning.key);
            }
            Role::Pattern | Role::PatternRule if role.is_wildcard(text) => {
                let contents = if role == Role::PatternRule && text.ends_with(DELIMITER) { "*" } else { "" };
                meaning.pattern = Some(format!("{}{text}{contents}", escape_pattern(start)));
            }
            _ if text.is_empty() && style == Style::Plain => meaning.prefix.clone_from(&meaning.key),
            _ => {}
        }
        if matches!(role, Role::Prefix | Role::Rule) && !meaning.key.is_empty() {
            Key::check(&meaning.key).map_err(|error| format!("is invalid: {error}"))?;
        }
        Ok(meaning)
    }
}

/// Removes the dots with which the arguments of a copy name a directory.
fn without_dots(text: &str, role: Role) -> &str {
    let without_last = if text.ends_with("/.") { &text[..text.len() - 1] } else { text };
    match role {
        _ if role.creates() && matches!(text, "." | "./") => "",
        Role::Source => without_last,
        Role::Target | Role::FileTarget => without_last.trim_start_matches("./"),
        _ => text,
    }
}

/// Refuses a rule or a target that was meant as a path, a URL or a pattern.
fn check(text: &str, role: Role, style: Style) -> Result<(), String> {
    if role == Role::Rule && text.strip_suffix('*').unwrap_or(text).contains('*') {
        return Err("is a pattern; name a directory, or write PREFIX* for all keys that begin with PREFIX".to_owned());
    }
    let has_odd_part = || text.split_terminator(DELIMITER).any(|part| matches!(part, "" | "." | ".."));
    let is_decorated = || {
        let is_quoted = ['"', '\''].into_iter().any(|mark| text.starts_with(mark) && text.ends_with(mark));
        is_quoted || text.trim() != text || text.starts_with(cairn_proto::text::MARK) || text.starts_with("arn:")
    };
    let is_mistaken = match role {
        Role::Target | Role::FileTarget => has_odd_part(),
        Role::Rule => has_odd_part() || is_decorated() || text.contains('?'),
        Role::PatternRule => has_odd_part() || is_decorated(),
        _ => false,
    };
    if is_mistaken && style == Style::Plain {
        return Err(format!(
            "is no path in a mount, and looks like no key; write a key such as team/site/, or {} for exactly this one",
            quote(&format!("{KEY_SCHEME}{text}"))
        ));
    }
    Ok(())
}

/// Returns the argument that names the stored `prefix`.
pub(crate) fn prefix_text(prefix: &str) -> String {
    if ends_inside_name(prefix) { format!("{prefix}*") } else { prefix.to_owned() }
}
