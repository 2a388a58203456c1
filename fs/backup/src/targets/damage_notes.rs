//! Notes at the target about objects that have failed a read, although their listing looks right.
//!
//! A note keeps later runs from reusing the object, on whichever host they run. Its name is a hash of the object's
//! listing, so it stops applying when the object is replaced by a good copy.

use std::collections::HashSet;
use std::time::SystemTime;

use cairn_report::Failure;

use super::format::names::DAMAGED;
use super::storage::Target;
use super::store::{Damage, Listed};

/// The names of a target's notes.
pub(super) struct DamageNotes(HashSet<String>);

fn note_of(object: &str, listed: &Listed) -> String {
    let seconds = listed.modified.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let etag = listed.etag.as_deref().unwrap_or_default().trim_matches('"');
    format!("{DAMAGED}/{}", blake3::hash(format!("{object} {} {etag} {seconds}", listed.size).as_bytes()))
}

impl DamageNotes {
    pub(super) async fn list(target: &Target) -> Result<Self, Failure> {
        let notes = target.list(DAMAGED, |name| Some(format!("{DAMAGED}/{}", name.parse::<blake3::Hash>().ok()?)));
        Ok(Self(notes.await?.into_iter().map(|(name, _)| name).collect()))
    }

    /// Returns the damage of a listed object that is known without reading it.
    pub(super) fn damage_of(&self, object: &str, listed: &Listed) -> Option<Damage> {
        if listed.is_archived {
            return Some(Damage::Archived(object.to_owned()));
        }
        self.0.contains(&note_of(object, listed)).then(|| Damage::Noted(object.to_owned()))
    }

    /// Records the result of reading an object.
    pub(super) async fn record(
        &self,
        target: &Target,
        object: &str,
        listed: &Listed,
        is_intact: bool,
    ) -> Result<(), Failure> {
        let note = note_of(object, listed);
        match (is_intact, self.0.contains(&note)) {
            (false, false) if !listed.is_archived => target.put_sealed(&note, &[]).await,
            (true, true) => {
                delete(target, &[note]).await;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Deletes the notes that apply to none of the `objects`, which must have been listed after the notes.
    pub(super) async fn delete_unused(mut self, target: &Target, objects: impl Iterator<Item = (String, &Listed)>) {
        if !self.0.is_empty() {
            for (object, listed) in objects {
                self.0.remove(&note_of(&object, listed));
            }
            delete(target, &Vec::from_iter(self.0)).await;
        }
    }
}

/// A note that stays endangers no backup, and the access key may lack the right to delete.
async fn delete(target: &Target, notes: &[String]) {
    if let Err(error) = target.store.delete(notes).await {
        (target.notify)(format_args!("backup verify: outdated notes under {DAMAGED}/ were not deleted: {error}"));
    }
}
