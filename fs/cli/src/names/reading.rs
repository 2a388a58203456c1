//! Decides whether an argument is a key or a path in a mount. The decision depends only on the [`Host`].

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_mount::tree_names;
use cairn_proto::records::DELIMITER;
use cairn_report::quote;

use super::host::{Host, Local, Mount};
use super::meaning::{KEY_SCHEME, Meaning, Role, Seen, Style};

/// Maximum number of symbolic links in one path, as on Linux.
const MAX_LINKS: usize = 40;

#[derive(Debug)]
pub(super) enum Reading {
    /// The key that consists of the literal `start`, and of `rest`.
    Key {
        start: String,
        rest: String,
        style: Style,
    },
    Path(MountedPath),
}

/// A path that leads into a mount.
#[derive(Debug)]
pub(super) struct MountedPath {
    pub(super) mount: Arc<Mount>,
    /// The absolute path, without links and without `rest`.
    pub(super) real: PathBuf,
    /// The start of the argument that names `real`.
    pub(super) typed: String,
    /// The end of the argument that is the text of a key: from its first wildcard, or from the top of a flat mount.
    pub(super) rest: String,
    /// Whether `rest` is the name of a file, and so has no wildcard.
    pub(super) is_literal: bool,
    /// The object at `real`.
    local: Local,
}

/// The end of a walk along a path.
struct Walked {
    real: PathBuf,
    local: Local,
    rest: String,
    is_literal: bool,
    /// Whether the walk has been in a mount.
    has_entered: bool,
    /// Whether the last name of the path is a link that the walk has followed.
    ends_in_link: bool,
}

/// Reads an argument. Without one, reads the working directory in a mount, and all keys elsewhere.
pub(super) fn read(host: &dyn Host, argument: Option<&str>, role: Role) -> Result<Reading, String> {
    let text = argument.unwrap_or_default();
    let key = |rest: &str, style| Ok(Reading::Key { start: String::new(), rest: rest.to_owned(), style });
    match (text.strip_prefix(KEY_SCHEME), host.queue_key()) {
        // The queue's key may itself begin with the scheme.
        (Some(rest), own) if own.is_none_or(|own| !own.starts_with(KEY_SCHEME) || rest.starts_with(own)) => {
            return own.map_or_else(|| key(rest, Style::Explicit), |own| Ok(in_queue(rest, own, role)));
        }
        (_, Some(own))
            if !text.starts_with(own) && text.starts_with(DELIMITER) && host.root_of(Path::new(text)).is_some() =>
        {
            return Err(format!(
                "{} is a path in a mount, but names are keys in the command of a queue; \
                 use \"$CAIRN_KEY\" or {KEY_SCHEME}KEY",
                quote(text)
            ));
        }
        (_, Some(own)) => return Ok(in_queue(text, own, role)),
        _ => {}
    }
    let here = host.working_directory();
    let start = if text.starts_with(DELIMITER) { Some(Path::new("/")) } else { here };
    // A deleted directory may have been in a mount that is detached now, so its default cannot be all keys.
    let is_gone = |here: &&Path| {
        argument.is_none() && host.root_of(here).is_none() && matches!(host.local(here), Ok(Local::Missing))
    };
    let start = start.filter(|start| !is_gone(start));
    let start = start.ok_or_else(|| {
        format!("the working directory is gone or has moved; change to its current path, or write {KEY_SCHEME}KEY")
    })?;
    if !host.has_mounts() {
        return key(text, Style::Plain);
    }
    let walked = walk_for(host, start, text, role)?;
    let subject = argument.filter(|text| !text.is_empty()).map_or("the working directory".into(), quote);
    let Some(root) = host.root_of(&walked.real) else {
        if walked.has_entered || here.is_some_and(|here| host.root_of(here).is_some()) {
            return Err(format!("{subject} leads out of the mount; name a path inside it, or write {KEY_SCHEME}KEY"));
        }
        return key(text, Style::Plain);
    };
    let mount = host.mount_at(root).ok_or_else(|| {
        format!(
            "{subject} is in the mount {}, which belongs to another user or does not respond; write {KEY_SCHEME}KEY",
            root.display()
        )
    })?;
    if mount.description.is_past {
        return Err(format!(
            "{subject} is in a mount of a past state; use the system's cat or cp, or write {KEY_SCHEME}KEY and --at"
        ));
    }
    if mount.is_read_only && (role.creates() || role == Role::Changed) {
        return Err(format!("{subject} is in a read-only mount; use a writable one, or write {KEY_SCHEME}KEY"));
    }
    if role == Role::Changed && walked.ends_in_link {
        return Err(format!("{subject} is a symbolic link; name its target, or change the link with rm or mv"));
    }
    if role.creates() && walked.ends_in_link && walked.local == Local::Missing {
        return Err(format!("{subject} is a symbolic link whose target is missing; name that target"));
    }
    let is_top_level = walked.real == root && mount.bound == Path::new("") && mount.description.prefix.is_empty();
    if argument == Some("") && !is_top_level {
        return Err(format!("'' is ambiguous here; write . for this directory, or {KEY_SCHEME} for all keys"));
    }
    let Walked { real, local, rest, is_literal, .. } = walked;
    // If a link has supplied the rest, the argument does not show where the mount begins.
    let typed = text.strip_suffix(&rest).filter(|typed| rest.is_empty() || typed.is_empty() || typed.ends_with('/'));
    let typed = typed.map_or_else(|| real.to_string_lossy().into_owned(), str::to_owned);
    Ok(Reading::Path(MountedPath { mount, real, typed, rest, is_literal, local }))
}

/// Reads a key in the command of a queue. Only the script's own text can be a pattern or a prefix, never `own`.
fn in_queue(text: &str, own: &str, role: Role) -> Reading {
    let (start, rest) = text.strip_prefix(own).map_or(("", text), |rest| (own, rest));
    let is_pattern = matches!(role, Role::Pattern | Role::PatternRule | Role::Prefix | Role::Rule);
    let style = if is_pattern && role.is_wildcard(rest) { Style::Queued } else { Style::Literal };
    Reading::Key { start: start.to_owned(), rest: rest.to_owned(), style }
}

/// Walks along `text`, and follows a link at its end if the role does.
fn walk_for(host: &dyn Host, start: &Path, text: &str, role: Role) -> Result<Walked, String> {
    let follows =
        matches!(role, Role::Contents | Role::Destination | Role::FileTarget | Role::Rule | Role::PatternRule);
    let walked = walk(host, start, text, role, follows)?;
    // As with `mv`, a link to a directory receives the file, and any other link is replaced.
    if matches!((role, &walked.local), (Role::NewName | Role::Target, Local::Link(_)))
        && let Ok(followed) = walk(host, start, text, role, true)
        && followed.local == Local::Directory
    {
        return Ok(followed);
    }
    Ok(walked)
}

fn walk(host: &dyn Host, start: &Path, text: &str, role: Role, follows: bool) -> Result<Walked, String> {
    let (mut real, mut local, mut pending) = (start.to_owned(), Local::Directory, text.to_owned());
    let (mut links, mut has_entered, mut ends_in_link) = (0, false, false);
    loop {
        let root = host.root_of(&real);
        has_entered |= root.is_some();
        let rest = pending.trim_start_matches(DELIMITER);
        let end = move |real, local, rest: &str, is_literal| {
            Ok(Walked { real, local, rest: rest.to_owned(), is_literal, has_entered, ends_in_link })
        };
        if root.is_some() && role.creates() && local == Local::File && !pending.is_empty() {
            return Err(format!("{} has a file in place of a directory; correct the path", quote(text)));
        }
        if rest.is_empty() || (root.is_none() && local != Local::Directory) {
            return end(real, local, "", false);
        }
        let (name, after) = rest.split_at(rest.find(DELIMITER).unwrap_or(rest.len()));
        if name == ".." && local != Local::Directory {
            return Err(format!("{} has .. after a name that is no directory; correct the path", quote(text)));
        }
        if matches!(name, "." | "..") {
            if name == ".." {
                real.pop();
            }
            pending = after.to_owned();
            continue;
        }
        let is_flat = root.and_then(|root| host.mount_at(root)).is_some_and(|mount| !mount.description.directories);
        let (next, is_wildcard) = (real.join(name), root.is_some() && role.is_wildcard(name));
        let found = if host.root_of(&next) == Some(&next) {
            Local::Directory
        } else if local != Local::Directory || (is_flat && !(after.is_empty() && (follows || is_wildcard))) {
            Local::Missing
        } else {
            match host.local(&next) {
                Ok(found) => found,
                Err(error) if root.is_some() => return Err(format!("cannot examine {}: {error}", next.display())),
                // The text may be a key that only resembles this path.
                Err(_) => Local::Missing,
            }
        };
        match found {
            // A link in a mount has a key of its own. Any other link may lead into a mount.
            Local::Link(target) if follows || !after.is_empty() || root.is_none() => {
                links += 1;
                ends_in_link |= after.trim_matches(DELIMITER).is_empty();
                let Some(target) = target.to_str().filter(|_| links <= MAX_LINKS) else {
                    let why = format!("cannot follow the symbolic links of {}; name their target", quote(text));
                    return if has_entered { Err(why) } else { end(real, Local::Missing, "", false) };
                };
                if target.starts_with(DELIMITER) {
                    real = PathBuf::from("/");
                }
                pending = format!("{target}{after}");
            }
            Local::Missing if is_flat || is_wildcard => return end(real, local, rest, false),
            Local::File | Local::Link(_) if is_flat => return end(real, local, rest, true),
            found => (real, local, pending) = (next, found, after.to_owned()),
        }
    }
}

impl MountedPath {
    /// Returns the names from the top of the file system to `real`.
    pub(super) fn names(&self) -> Result<Vec<String>, String> {
        let below = self.real.strip_prefix(&self.mount.root).expect("the path is in its mount");
        let names = self.mount.bound.iter().chain(below).map(|name| name.to_str().map(str::to_owned));
        names.collect::<Option<_>>().ok_or_else(|| format!("{} is not UTF-8", self.real.display()))
    }

    /// Returns the keys that the path selects. `components` has the part of the key for each of [`Self::names`].
    pub(super) fn meaning(&self, components: &[String], role: Role) -> Result<Meaning, String> {
        let prefix = self.mount.directory_of(components);
        if !self.rest.is_empty() {
            let style = if self.is_literal { Style::Literal } else { Style::Plain };
            return Meaning::of_key(&prefix, &self.rest, role, style);
        }
        let last = self.real.file_name().and_then(|name| tree_names::parse(name.to_str()?));
        let is_shadowed = !components.is_empty() && last.is_some_and(|name| name.is_shadowed);
        let has_directory_form = matches!(self.typed.rsplit(DELIMITER).next(), Some("" | "." | ".."))
            || components.last().is_none_or(|last| last.is_empty() && !is_shadowed);
        let seen = match self.local {
            Local::Directory => Seen::Directory,
            _ if has_directory_form => Seen::Nothing,
            Local::Missing if !is_shadowed => Seen::Nothing,
            _ => Seen::File,
        };
        let key = if has_directory_form { prefix.clone() } else { prefix[..prefix.len() - 1].to_owned() };
        Ok(Meaning { key, prefix, pattern: None, seen })
    }
}
