//! Writes keys in the form of an argument, so that the resolver reads each result as that key.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_mount::filesystem::flat_names;
use cairn_mount::tree_names::{name_of, shadowed_name_of};
use cairn_proto::records::{DELIMITER, Key};

use super::host::{Host, Mount};
use super::meaning::{KEY_SCHEME, Role, Style};
use super::reading::{MountedPath, Reading, read};

#[derive(Clone)]
pub(super) enum Spelling {
    /// The key itself.
    Literal,
    /// The key, with the scheme if it would be read as a path or an option.
    Plain(Arc<dyn Host>),
    /// The key with the scheme.
    Explicit,
    Path(PathSpelling),
}

#[derive(Clone)]
pub(super) struct PathSpelling {
    pub(super) mount: Arc<Mount>,
    /// The start of the keys below the mount point.
    pub(super) top: String,
    /// The options with which a key selects the mount's cluster.
    pub(super) options: String,
    real: PathBuf,
    typed: String,
    /// The working directory, if it is in the mount and the argument is relative.
    here: Option<PathBuf>,
}

pub(super) fn explicit(key: &str) -> String {
    format!("{KEY_SCHEME}{key}")
}

impl Spelling {
    pub(super) fn of_key(style: Style, host: Arc<dyn Host>) -> Self {
        match style {
            Style::Plain => Self::Plain(host),
            Style::Explicit => Self::Explicit,
            Style::Queued | Style::Literal => Self::Literal,
        }
    }

    pub(super) fn of_path(path: &MountedPath, components: &[String], host: &dyn Host, options: String) -> Self {
        let (mount, real, typed) = (Arc::clone(&path.mount), path.real.clone(), path.typed.clone());
        let here = host.working_directory().filter(|here| !typed.starts_with('/') && here.starts_with(&mount.root));
        let top = mount.directory_of(&components[..mount.bound.iter().count()]);
        Self::Path(PathSpelling { mount, top, options, real, typed, here: here.map(Path::to_owned) })
    }

    /// Returns the argument for `key`. `is_hidden` says that its [`Self::rival`] exists.
    pub(super) fn text<'a>(&self, key: &'a str, is_hidden: bool) -> Cow<'a, str> {
        match self {
            Self::Literal => key.into(),
            Self::Plain(host) if is_read_as_key(&**host, key) => key.into(),
            Self::Plain(_) | Self::Explicit => explicit(key).into(),
            Self::Path(path) => match path.text(key, is_hidden) {
                Some(text) if text.starts_with('-') => format!("./{text}").into(),
                text => text.unwrap_or_else(|| explicit(key)).into(),
            },
        }
    }

    /// Returns the directory or the file that has the usual path of `key` if it exists.
    pub(super) fn rival(&self, key: &str) -> Option<Key> {
        let Self::Path(path) = self else { return None };
        let description = &path.mount.description;
        let rival = if description.directories {
            (!key.ends_with(DELIMITER)).then(|| format!("{key}{DELIMITER}"))?
        } else {
            let rest = key.strip_prefix(&description.prefix).filter(|rest| !path.is_bare_key(rest))?;
            let name = flat_names::name_of(&Key::try_from(rest).ok()?).filter(|name| name != rest)?;
            format!("{}{name}", description.prefix)
        };
        Key::try_from(rival).ok()
    }
}

fn is_read_as_key(host: &dyn Host, key: &str) -> bool {
    let first = key.split(DELIMITER).next().unwrap_or_default();
    let may_be_path = || host.has_mounts() && (matches!(first, "" | "." | "..") || host.may_lead_elsewhere(first));
    !key.starts_with(KEY_SCHEME)
        && !key.starts_with('-')
        && (!may_be_path() || matches!(read(host, Some(key), Role::Entry), Ok(Reading::Key { .. })))
}

impl PathSpelling {
    /// Returns whether the argument is a key in a flat working directory, and `rest` can be written as one too.
    fn is_bare_key(&self, rest: &str) -> bool {
        self.writes_keys()
            && !rest.starts_with('-')
            && rest.split_terminator(DELIMITER).all(|part| !matches!(part, "" | "." | ".."))
    }

    pub(super) fn writes_keys(&self) -> bool {
        !self.mount.description.directories && self.typed.is_empty()
    }

    /// Returns the absolute path of `key`, if the mount shows it.
    pub(super) fn absolute(&self, key: &str, is_hidden: bool) -> Option<PathBuf> {
        let (rest, mut path) = (key.strip_prefix(&self.top)?, self.mount.root.clone());
        if self.mount.description.directories {
            let mut components = rest.split_terminator(DELIMITER).peekable();
            while let Some(component) = components.next() {
                let is_shadowed = is_hidden && components.peek().is_none();
                path.push(&*if is_shadowed { shadowed_name_of(component).into() } else { name_of(component) });
            }
        } else if !rest.is_empty() {
            path.push(flat_names::name_of(&Key::try_from(rest).ok()?).filter(|_| !is_hidden)?);
        }
        Some(path)
    }

    fn text(&self, key: &str, is_hidden: bool) -> Option<String> {
        if let Some(rest) = key.strip_prefix(&self.top).filter(|rest| !rest.is_empty() && self.is_bare_key(rest)) {
            return Some(rest.to_owned());
        }
        let path = self.absolute(key, is_hidden)?;
        let mut text = match (path.strip_prefix(&self.real), &self.here) {
            (Ok(below), _) if below == Path::new("") => self.typed.clone(),
            (Ok(below), _) => Path::new(&self.typed).join(below).to_str()?.to_owned(),
            (Err(_), Some(here)) => {
                let (levels, shared) = here.ancestors().enumerate().find(|(_, above)| path.starts_with(above))?;
                let up = std::iter::repeat_n(Path::new("..").as_os_str(), levels);
                up.chain(path.strip_prefix(shared).ok()?).collect::<PathBuf>().to_str()?.to_owned()
            }
            (Err(_), None) => path.to_str()?.to_owned(),
        };
        if text.is_empty() {
            text.push('.');
        }
        let is_directory = key.ends_with(DELIMITER) && self.mount.description.directories;
        text.extend((is_directory && !text.ends_with(DELIMITER)).then_some(DELIMITER));
        Some(text)
    }
}
