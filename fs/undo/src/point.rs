//! Points in the history: their text form, and the versions that they name.

use cairn_client::{Client, KeyVersion, Point};
use cairn_proto::records::{Key, VersionedPoint};
use cairn_proto::wire::VersionEnd;
use cairn_report::Failure;

/// The prefix of a point that is the number of a version, as `cairn versions` shows it.
pub const VERSION_PREFIX: &str = "version:";
/// The prefix of a point that is a state of all keys, as `cairn changes` shows it.
pub const STATE_PREFIX: &str = "point:";
/// The prefix of a time that selects the object versions instead of the history.
pub const VERSIONED_PREFIX: &str = "versioned:";

/// Formats the value for `--at` that selects the state at log `index`.
pub fn exact_point(index: u64) -> String {
    match VersionedPoint::of_index(index) {
        Some(VersionedPoint { at_ms }) => format!("{VERSIONED_PREFIX}@{}.{:03}", at_ms / 1000, at_ms % 1000),
        None => format!("{STATE_PREFIX}{index}"),
    }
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
