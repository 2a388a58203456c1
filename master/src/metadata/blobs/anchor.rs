//! Leads from a key as a client knew it to the key that renames have made of it.

use std::borrow::Cow;

use cairn_proto::Refusal;
use cairn_proto::ids::SessionId;
use cairn_proto::records::{DELIMITER, Key, SHARED_BITS, parent_markers};
use cairn_proto::security::Right;
use cairn_proto::wire::key_anchor::Number;
use cairn_proto::wire::{self, Rights};

use super::commit::find_existing_commit;
use super::{CommitContext, CommitRequest};
use crate::metadata::access::permits;
use crate::state::failure::Failure;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// The anchor of a request, with the rights of its sender.
#[derive(Debug, Clone, Copy)]
pub(super) struct Anchor<'a> {
    number: Option<Number>,
    rights: Option<&'a Rights>,
}

impl<'a> Anchor<'a> {
    pub(super) fn new(anchor: Option<wire::KeyAnchor>, rights: Option<&'a Rights>) -> Self {
        Self { number: anchor.and_then(|anchor| anchor.number), rights }
    }

    /// Returns the commit for the current key. On a store session, the command becomes conditional on that key. A new
    /// file becomes private if its private directory was deleted meanwhile.
    pub(super) fn redirect<'r>(
        self,
        state: &State<'_>,
        request: &'r CommitRequest,
        context: &'r CommitContext,
    ) -> Result<(Cow<'r, CommitRequest>, Cow<'r, CommitContext>), Failure> {
        let (moved, exists) = self.resolve(state, &request.key)?;
        let (mut request, mut context) = (Cow::Borrowed(request), Cow::Borrowed(context));
        if let Some(key) = moved {
            self.check_may_follow(&request.key, &key)?;
            context.to_mut().origin.may_replace = self.may(Right::Delete, &key);
            request.to_mut().key = key;
        }
        let is_orphaned = !exists && matches!(self.number, Some(Number::Directory(_)));
        if is_orphaned && request.attributes.is_regular() && may_have_been_private(state, &request.key)? {
            request.to_mut().attributes.mode &= !SHARED_BITS;
        }
        Ok((request, context))
    }

    /// Returns the response to a commit of `client` if its blob is already committed, under whichever key.
    pub(super) fn find_commit(
        self,
        state: &State<'_>,
        request: &CommitRequest,
        client: SessionId,
    ) -> Result<Option<wire::CommitBlobResponse>, Failure> {
        let own = state.blob(request.blob)?.map(|found| found.record.blob).filter(|blob| blob.session == client);
        let moved = own.map(|blob| blob.key).filter(|key| self.number.is_some() && self.may(Right::List, key));
        let committed = CommitRequest { key: moved.unwrap_or_else(|| request.key.clone()), ..request.clone() };
        let moved_to = moved_to(request, &committed);
        Ok(find_existing_commit(state, &committed)?.map(|reply| wire::CommitBlobResponse { moved_to, ..reply }))
    }

    /// Returns the current form of `key`, or an empty text if the sender may not see it, and whether the anchor exists.
    pub(super) fn follow(self, state: &State<'_>, key: &Key) -> Result<(String, bool), Failure> {
        Ok(match self.resolve(state, key)? {
            (None, exists) => (key.to_string(), exists),
            (Some(moved), exists) if self.may(Right::List, &moved) => (moved.to_string(), exists),
            (Some(_), _) => (String::new(), true),
        })
    }

    /// Returns the current form of `key` if that differs, and whether the anchor exists.
    fn resolve(self, state: &State<'_>, key: &Key) -> Result<(Option<Key>, bool), Failure> {
        let (number, (known, rest)) = match self.number {
            None => return Ok((None, false)),
            Some(Number::File(number)) => (number, (key.as_str(), "")),
            Some(Number::Directory(number)) => (number, split_parent(key)),
        };
        // An index that is being built lacks the files that have not moved.
        if has_number(state, known, number)? {
            return Ok((None, true));
        }
        let latest = state.latest_key_of_file(number)?;
        let Some(latest) = latest.filter(|latest| rest.is_empty() || latest.as_str().ends_with(DELIMITER)) else {
            return Ok((None, false));
        };
        let moved = Key::try_from(format!("{latest}{rest}")).map_err(Refusal::from)?;
        Ok(((moved != *key).then_some(moved), has_number(state, latest.as_str(), number)?))
    }

    fn check_may_follow(self, known: &Key, moved: &Key) -> Result<(), Refusal> {
        // The response and most refusals name the key.
        if self.may(Right::List, moved) && self.may(Right::Write, moved) {
            return Ok(());
        }
        let why = format!("{:?} was renamed to a key that the access key may not write", known.as_str());
        Err(Refusal::AccessDenied { why })
    }

    fn may(self, right: Right, key: &Key) -> bool {
        permits(self.rights, right, key.as_str())
    }
}

/// Returns the key at which a new file would be committed. `directory` is the number of its parent's marker, or 0.
pub(crate) fn follow_directory(
    state: &State<'_>,
    key: &Key,
    directory: u64,
    rights: Option<&Rights>,
) -> Result<Key, Failure> {
    let anchor = Anchor { number: (directory != 0).then_some(Number::Directory(directory)), rights };
    let (Some(moved), _) = anchor.resolve(state, key)? else { return Ok(key.clone()) };
    anchor.check_may_follow(key, &moved)?;
    Ok(moved)
}

/// Returns the field `moved_to` of the response to `sent`, which was applied as `committed`.
pub(super) fn moved_to(sent: &CommitRequest, committed: &CommitRequest) -> String {
    if sent.key == committed.key { String::new() } else { committed.key.to_string() }
}

/// Fails unless `parent_file` is 0, or the number of the marker of the directory that contains `key`.
pub(crate) fn check_parent(state: &State<'_>, key: &Key, parent_file: u64) -> Result<(), Failure> {
    let (parent, _) = split_parent(key);
    if parent_file == 0 || has_number(state, parent, parent_file)? {
        return Ok(());
    }
    Err(Refusal::KeyChanged { key: if parent.is_empty() { key.as_str() } else { parent }.to_owned() }.into())
}

/// Fails unless a key begins with `marker`, and makes the command conditional on one such key.
pub(super) fn check_directory_exists(session: &StoreSession, marker: &Key) -> Result<(), Failure> {
    match State(session.view()).page(&keys::key(marker), &[], 1)?.first() {
        Some((at, _)) if State(session).exists(at)? => Ok(()),
        _ => Err(Refusal::KeyNotFound { key: marker.to_string() }.into()),
    }
}

/// Returns whether a deleted directory above `key` was private, or the history does not know that of its parent.
fn may_have_been_private(state: &State<'_>, key: &Key) -> Result<bool, Failure> {
    for marker in parent_markers(key.as_str()) {
        if !state.exists(&keys::named(keys::KEYS, marker))? {
            let last = state.versions(marker, u64::MAX, 1)?.pop();
            if last.map_or(marker == split_parent(key).0, |version| version.is_private()) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn has_number(state: &State<'_>, key: &str, number: u64) -> Result<bool, Failure> {
    let Ok(key) = Key::try_from(key) else { return Ok(false) };
    Ok(state.stamped_entry(&key)?.is_some_and(|found| found.entry.file == number))
}

/// Splits the key of a file or a marker after the marker of its parent. The second part is never empty.
fn split_parent(key: &Key) -> (&str, &str) {
    let text = key.as_str();
    text.split_at(text.strip_suffix(DELIMITER).unwrap_or(text).rfind(DELIMITER).map_or(0, |slash| slash + 1))
}
