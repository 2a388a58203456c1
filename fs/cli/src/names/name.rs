//! A resolved argument: the keys that it selects, and the form in which the command prints keys.

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use cairn_client::prefix_spelling::both_spellings;
use cairn_client::{Client, ClientError, KeyView};
use cairn_proto::records::{DELIMITER, InvalidKey, Key, escape_pattern, prefix_pattern};
use cairn_proto::security::Right;
use cairn_report::{Counter, Failure, Reporter, quote};
use cairn_undo::key_streams::{CONCURRENT_KEYS, entries, is_marker, keys_in_history};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::meaning::{Meaning, Seen};
use super::spelling::{Spelling, explicit};
use crate::output::{ConsoleReporter, console};

/// A name that ends in one of these is the start of other names, as `team-` is.
const SEPARATORS: [char; 4] = ['-', '_', '.', ':'];

#[derive(Clone)]
pub(crate) struct Name {
    given: String,
    meaning: Meaning,
    spelling: Spelling,
}

impl std::fmt::Debug for Name {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.meaning.fmt(formatter)
    }
}

/// The keys.
impl Name {
    pub(super) fn new(given: &str, meaning: Meaning, spelling: Spelling) -> Self {
        Self { given: given.to_owned(), meaning, spelling }
    }

    /// Returns the argument as the user wrote it.
    pub(crate) fn given(&self) -> &str {
        &self.given
    }

    /// Returns the text of the key, which is empty for the top level.
    pub(crate) fn text(&self) -> &str {
        &self.meaning.key
    }

    /// Returns the key of a file or a marker, in any state of the cluster.
    pub(crate) fn key(&self) -> Result<Key, InvalidKey> {
        Key::try_from(self.text())
    }

    /// Like [`Self::key`], for the present. Fails if the mount shows a directory at the path.
    pub(crate) fn file(&self) -> Result<Key, Failure> {
        if self.meaning.seen == Seen::Directory {
            return Err(Failure::NotFound(
                "it is a directory; name a file in it, or add -r to copy, move or delete it".to_owned(),
            ));
        }
        Ok(self.key()?)
    }

    /// Returns the start of the keys in the directory, or with the prefix.
    pub(crate) fn prefix(&self) -> &str {
        &self.meaning.prefix
    }

    /// Returns whether the form of the argument excludes a file, as that of `a/`, `a*` and `.` does.
    pub(crate) fn has_directory_form(&self) -> bool {
        self.text() == self.prefix()
    }

    /// Returns whether this is the top level of the cluster or of a mount, which exists even without a key.
    pub(crate) fn is_top(&self) -> bool {
        self.prefix() == self.mount().map_or("", |(_, top)| top)
    }

    /// Returns whether a present file can have this name. A path never names both a file and a directory.
    pub(crate) fn may_be_file(&self) -> bool {
        !self.has_directory_form() && self.meaning.seen != Seen::Directory
    }

    /// Returns whether a present directory can have this name.
    pub(crate) fn may_be_directory(&self) -> bool {
        self.meaning.seen != Seen::File
    }

    /// Returns the pattern. A name without a wildcard matches only itself.
    pub(crate) fn pattern(&self) -> String {
        self.meaning.pattern.clone().unwrap_or_else(|| escape_pattern(self.text()))
    }

    /// Like [`Self::pattern`], but a directory matches all its keys. The result is empty for the top level.
    pub(crate) fn tree_pattern(&self) -> String {
        if self.has_wildcard() || self.may_be_file() { self.pattern() } else { prefix_pattern(self.prefix()) }
    }

    pub(crate) const fn has_wildcard(&self) -> bool {
        self.meaning.pattern.is_some()
    }

    /// Returns whether the key was written so that it cannot be a mistaken path.
    pub(crate) const fn is_explicit(&self) -> bool {
        matches!(self.spelling, Spelling::Explicit)
    }

    /// Returns the mount point and the start of the keys below it, if the argument is a path.
    pub(crate) fn mount(&self) -> Option<(&Path, &str)> {
        let Spelling::Path(path) = &self.spelling else { return None };
        Some((&path.mount.root, &path.top))
    }

    /// Returns the absolute path of `key`, if the argument is a path in a mount that shows it.
    pub(crate) fn local_path(&self, key: &str) -> Option<PathBuf> {
        let Spelling::Path(path) = &self.spelling else { return None };
        path.absolute(key, false)
    }

    /// Fails if the argument is a path in a read-only mount.
    pub(crate) fn check_writable(&self) -> Result<(), Failure> {
        match &self.spelling {
            Spelling::Path(path) if path.mount.is_read_only => {
                Err(Failure::usage(format!("{} is a read-only mount; use a writable one", path.mount.root.display())))
            }
            _ => Ok(()),
        }
    }
}

/// The decisions that need the cluster.
impl Name {
    /// Returns the start of the keys of this name's mount or volume, or of the cluster. If `client` may read only a part
    /// of them, returns the part that has this name, or the only one.
    pub(crate) async fn widest_readable(&self, client: &Client) -> Result<String, ClientError> {
        client.widest_readable(self.mount().map_or("", |(_, top)| top), self.prefix()).await
    }

    /// Drops the wildcards of a path if the history has a file or a directory of that name.
    pub(crate) async fn or_former_path(mut self, client: &Client) -> Result<Self, ClientError> {
        if self.has_wildcard() && self.mount().is_some() && self.key().is_ok() {
            for pattern in [escape_pattern(self.text()), prefix_pattern(self.prefix())] {
                if unless_denied(keys_in_history(client, &pattern).try_next().await)?.is_some() {
                    self.meaning.pattern = None;
                    break;
                }
            }
        }
        Ok(self)
    }

    /// Decides that a key names a directory if `view` has one of that name, and no file. A path needs no request.
    pub(crate) async fn or_directory(mut self, view: &KeyView) -> Result<Self, ClientError> {
        if self.meaning.seen == Seen::Unknown
            && self.may_be_file()
            && !self.has_wildcard()
            && let Ok(marker) = Key::try_from(self.prefix())
        {
            let found = unless_denied(view.find_name(&marker).await)?;
            self.meaning.seen = match (found.file, found.directory) {
                (Some(_), _) => Seen::File,
                (None, Some(_)) => Seen::Directory,
                (None, None) => Seen::Nothing,
            };
        }
        Ok(self)
    }

    /// Returns the key for a file that is copied or moved here. If this is a directory, it goes into that under the
    /// last part of `source`.
    pub(crate) async fn key_for(&self, client: &Client, source: &str) -> Result<Key, Failure> {
        // A request that is refused would appear in the audit log.
        let may_list = match Key::try_from(self.prefix()) {
            Ok(marker) => unless_denied(client.check_rights(&marker, &[Right::List]).await.map(|()| true))?,
            Err(_) => false,
        };
        let is_file =
            if may_list { self.clone().or_directory(&client.view()).await?.may_be_file() } else { self.may_be_file() };
        Ok(if is_file { self.key() } else { self.key_inside(source) }?)
    }

    /// Returns the key in this directory that has the last part of `source`.
    pub(crate) fn key_inside(&self, source: &str) -> Result<Key, InvalidKey> {
        Key::try_from(format!("{}{}", self.prefix(), source.rsplit(DELIMITER).next().unwrap_or(source)))
    }

    /// Refuses a rule for an empty directory if its name more likely is a file or the start of other names.
    pub(crate) async fn check_rule(&self, client: &Client) -> Result<(), Failure> {
        if self.may_be_file()
            && !has_key(client, self.prefix()).await?
            && (self.text().ends_with(SEPARATORS) || has_key(client, self.text()).await?)
        {
            return Err(Failure::usage(format!(
                "no directory {} exists; {}",
                quote(&self.given),
                self.both_spellings()
            )));
        }
        Ok(())
    }

    /// Like [`Self::check_rule`], for a snapshot, which protects only the files that exist.
    pub(crate) async fn check_has_file(&self, client: &Client) -> Result<(), Failure> {
        self.check_rule(client).await?;
        let (view, pattern) = (client.view(), prefix_pattern(self.prefix()));
        let mut files = entries(&view, &pattern).try_filter(|(key, _)| std::future::ready(!is_marker(key)));
        if self.prefix().is_empty() || files.try_next().await?.is_some() {
            return Ok(());
        }
        Err(Failure::NotFound(format!(
            "{} has no file, so a snapshot would protect nothing; check the name with cairn ls -d",
            quote(&self.given)
        )))
    }

    /// Like [`Self::check_rule`], for a backup, which must not lose the keys beside its directory unnoticed.
    pub(crate) async fn check_backup(&self, client: &Client) -> Result<(), Failure> {
        self.check_rule(client).await?;
        // Siblings sort before or after the directory's keys.
        let cursors = [None, Key::try_from(format!("{}{}", self.prefix(), char::MAX)).ok()];
        for after in cursors.iter().filter(|_| !self.has_directory_form()) {
            let files = client.list(&prefix_pattern(self.text()), after.as_ref(), 1).await.map(|page| page.keys);
            let values = client.list_values(self.text(), after.as_ref().map_or("", Key::as_str)).await;
            let (files, values) = (unless_denied(files)?, unless_denied(values)?.values);
            let mut keys = files.iter().map(|(key, _)| key.as_str()).chain(values.iter().map(|it| it.key.as_str()));
            if let Some(sibling) = keys.find(|key| !key.starts_with(self.prefix())) {
                return Err(self.ambiguity(sibling));
            }
        }
        Ok(())
    }

    /// Returns the refusal of a bare name that is also the start of `sibling`.
    pub(crate) fn ambiguity(&self, sibling: &str) -> Failure {
        Failure::usage(format!(
            "{} may or may not include {}; {}",
            quote(&self.given),
            quote(sibling),
            self.both_spellings()
        ))
    }

    /// Names the spellings for the directory and for the prefix.
    pub(crate) fn both_spellings(&self) -> String {
        both_spellings(&self.given, |text| quote(text).into_owned())
    }
}

/// The output.
impl Name {
    /// Returns `key` in the form of the argument.
    pub(crate) fn show<'a>(&self, key: &'a str) -> Cow<'a, str> {
        match self.spelling {
            Spelling::Plain(_) if key == self.given => key.into(),
            _ => self.spelling.text(key, key == self.text() && self.given.ends_with("%file")),
        }
    }

    /// Like [`Self::show`], for standard output.
    pub(crate) fn printed(&self, key: &str) -> String {
        console::name(&self.show(key)).into_owned()
    }

    /// Like [`Self::show`], for a key of a listing. `hidden` is the result of [`Self::hidden`].
    pub(crate) fn show_listed<'a>(&self, key: &'a Key, hidden: &HashSet<Key>) -> Cow<'a, str> {
        self.spelling.text(key.as_str(), hidden.contains(key))
    }

    /// Says that a command examines only `part`, if that is less than the mount or the cluster.
    pub(crate) fn note_limit(&self, part: &str) {
        if part != self.mount().map_or("", |(_, top)| top) {
            self.note(&format_args!("searching only {}, as far as your rights reach from here", self.name(part)));
        }
    }

    pub(crate) fn path_style(&self) -> PathStyle {
        match &self.spelling {
            Spelling::Path(path) if path.mount.description.directories => PathStyle::Tree,
            Spelling::Path(path) if !path.writes_keys() => PathStyle::Flat,
            _ => PathStyle::Keys,
        }
    }

    /// Returns those of `keys` whose usual path opens another file or a directory. `page` has the sorted keys around
    /// them if the listing omits no directory; that saves a request for nearly every key.
    pub(crate) async fn hidden(
        &self,
        view: &KeyView,
        keys: &[&Key],
        page: &[&Key],
    ) -> Result<HashSet<Key>, ClientError> {
        let rivals = keys.iter().filter_map(|key| Some((*key, self.spelling.rival(key.as_str())?)));
        let check = async |(key, rival): (&Key, Key)| {
            let exists = match page.get(page.partition_point(|listed| **listed < rival)) {
                _ if !is_marker(&rival) => unless_denied(view.entry(&rival).await)?.is_some(),
                Some(next) => next.as_str().starts_with(rival.as_str()),
                None => unless_denied(view.find_name(&rival).await)?.directory.is_some(),
            };
            Ok::<_, ClientError>(exists.then(|| key.clone()))
        };
        let checked = stream::iter(rivals).map(check).buffer_unordered(CONCURRENT_KEYS);
        checked.try_filter_map(|key| std::future::ready(Ok(key))).try_collect().await
    }

    /// Like [`Reporter::operand`], with an absolute path, which stays valid if the working directory moves.
    pub(crate) fn absolute_operand(&self, key: &str) -> String {
        let Spelling::Path(path) = &self.spelling else { return self.operand(key) };
        match path.absolute(key, false).as_deref().and_then(Path::to_str) {
            Some(absolute) => quote(absolute).into_owned(),
            None => format!("{}{}", path.options, quote(&explicit(key))),
        }
    }
}

/// The form of the results of a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PathStyle {
    Keys,
    /// Paths in a flat mount, which shows no directory.
    Flat,
    Tree,
}

/// Prints an operation's messages, with its keys in the form of the argument.
impl Reporter for Name {
    fn name<'a>(&self, key: &'a str) -> Cow<'a, str> {
        console::name_in_message(&self.show(key)).into_owned().into()
    }

    fn operand(&self, key: &str) -> String {
        let text = self.show(key);
        let options = match &self.spelling {
            Spelling::Path(path) if text == explicit(key) => path.options.as_str(),
            _ => "",
        };
        format!("{options}{}", ConsoleReporter.operand(&text))
    }

    fn note(&self, text: &dyn Display) {
        ConsoleReporter.note(text);
    }

    fn warning(&self, text: &dyn Display) {
        ConsoleReporter.warning(text);
    }

    fn key_failed(&self, command: &str, key: &str, failure: &Failure) {
        ConsoleReporter.key_failed(command, &self.show(key), failure);
    }

    fn counter(&self, subject: &str) -> Box<dyn Counter> {
        ConsoleReporter.counter(subject)
    }
}

async fn has_key(client: &Client, prefix: &str) -> Result<bool, ClientError> {
    let page = client.list(&prefix_pattern(prefix), None, 1).await;
    unless_denied(page.map(|page| !page.keys.is_empty()))
}

/// Treats keys that the access key may not see as missing, because the command itself may not need that right.
fn unless_denied<T: Default>(result: Result<T, ClientError>) -> Result<T, ClientError> {
    if matches!(result, Err(ClientError::AccessDenied { .. })) { Ok(T::default()) } else { result }
}
