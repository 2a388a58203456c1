//! Points in the history: their text form, and whether the history still has their exact state.

use std::time::Duration;

use cairn_client::{Client, KeyVersion, KeyView, Point, Scope};
use cairn_proto::records::{Key, VersionedPoint, literal_start};
use cairn_proto::wire::GapCause;
use cairn_proto::wire::VersionEnd;
use cairn_report::{Failure, Reporter, plural};

/// The prefix of a point that is the number of a version, as `cairn versions` shows it.
pub const VERSION_PREFIX: &str = "version:";
/// The prefix of a point that is a state of all keys, as `cairn changes` shows it.
pub const STATE_PREFIX: &str = "point:";
/// The prefix of a time that selects the object versions instead of the history.
pub const VERSIONED_PREFIX: &str = "versioned:";
/// Maximum number of keys that a message about an inexact state names.
const NAMED_KEYS_LIMIT: usize = 5;

/// Formats the value for `--at` that selects the state at log `index`.
pub fn exact_point(index: u64) -> String {
    match VersionedPoint::of_index(index) {
        Some(VersionedPoint { at_ms }) => format!("{VERSIONED_PREFIX}@{}.{:03}", at_ms / 1000, at_ms % 1000),
        None => format!("{STATE_PREFIX}{index}"),
    }
}

/// Describes the keys in `scope` whose state in `view` is no longer known. Returns `None` if there are none.
///
/// Versions may be thinned out at any time, so call this after reading or holding the view.
pub async fn inexactness(view: &KeyView, scope: Scope<'_>, reporter: &dyn Reporter) -> Result<Option<String>, Failure> {
    let (mut count, mut named, mut after) = (0, Vec::new(), String::new());
    loop {
        let page = view.gaps(scope, &after).await?;
        count += page.gaps.len();
        for gap in page.gaps.iter().take(NAMED_KEYS_LIMIT - named.len()) {
            let cause = match gap.cause() {
                GapCause::Thinned => "thinned out",
                GapCause::Lost => "data lost",
                GapCause::Purged => "purged",
                GapCause::Destroyed => "version destroyed",
                GapCause::Attributes => "attributes changed since",
                GapCause::Unrecorded => "possibly thinned out by an earlier release",
            };
            named.push(format!("{} ({cause})", reporter.name(&gap.key)));
        }
        after = page.continue_after;
        if after.is_empty() {
            break;
        }
    }
    if count > named.len() {
        named.push(format!("and {} more", count - named.len()));
    }
    let (keys, mut named) = (plural(count as u64, "key"), named.join(", "));
    if count > 0 && view.versioned_point().is_none() && has_versions(view.client(), scope).await {
        named += "; the bucket's versions may have it, so try --at versioned:TIME";
    }
    Ok((count > 0).then(|| format!("the exact state of {keys} at that point is no longer known: {named}")))
}

/// Returns whether the keys in `scope` are known to be in a bucket with versioning.
async fn has_versions(client: &Client, scope: Scope<'_>) -> bool {
    let start = match scope {
        Scope::Key(key) => key.as_str(),
        Scope::Pattern(pattern) => literal_start(pattern),
    };
    client.view_under(start, &Point::Versioned(Box::new(Point::Ago(Duration::ZERO)))).await.is_ok()
}

/// Returns the refused or unfinished version of `key` whose number is `point`, if there is one.
pub async fn uncommitted_version(
    client: &Client,
    key: &Key,
    point: Option<&Point>,
) -> Result<Option<KeyVersion>, Failure> {
    let Some(Point::Index(index)) = point else { return Ok(None) };
    Ok(client.uncommitted_versions(key).await?.into_iter().find(|version| version.since_index == *index))
}

/// Fails if `point` is a version number and `key` has no such version. The state at that log index may then show another
/// version of the key, because the requested one was thinned out.
pub async fn check_version(client: &Client, key: &Key, point: Option<&Point>) -> Result<(), Failure> {
    let Some(Point::Index(index)) = point else { return Ok(()) };
    if client.versions(key).await?.iter().any(|version| version.since_index == *index) {
        return Ok(());
    }
    if let Some(version) = uncommitted_version(client, key, point).await? {
        let end = end_name(version.end);
        let why = format!("{VERSION_PREFIX}{index} was {end} and never current; read it with cairn get --at");
        return Err(Failure::NotFound(why));
    }
    Err(Failure::NotFound(format!("the history of this key has no {VERSION_PREFIX}{index} (see cairn versions)")))
}

/// Returns the name of the event that ended a version, as JSON output has it.
pub const fn end_name(end: VersionEnd) -> &'static str {
    match end {
        VersionEnd::Current => "current",
        VersionEnd::Deleted => "deleted",
        VersionEnd::Overwritten => "overwritten",
        VersionEnd::Appended => "appended",
        VersionEnd::Attributes => "attributes",
        VersionEnd::Renamed => "renamed",
        VersionEnd::Refused => "refused",
        VersionEnd::Unfinished => "unfinished",
    }
}
