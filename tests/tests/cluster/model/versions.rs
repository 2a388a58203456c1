//! Changes and checks object versions. It uses the second gateway, while the first writes the objects.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::{Duration, SystemTime};

use cairn_tests::s3_client::{ListedVersion, S3Error};

use super::state::{File, Model, Version};
use super::step::{Mode, Retention, VERSIONED, VersionChange, Versioning, Via, is_directory};
use super::subject::{METADATA, Outcome, Subject, tagging};

const DAY: Duration = Duration::from_hours(24);
/// More than the versions of any run.
const ONE_PAGE: usize = 1000;

fn bucket() -> &'static str {
    VERSIONED.trim_end_matches('/')
}

fn s3_name(mode: Mode) -> &'static str {
    if mode == Mode::Governance { "GOVERNANCE" } else { "COMPLIANCE" }
}

fn flag(mode: Mode) -> &'static str {
    if mode == Mode::Governance { "--governance" } else { "--compliance" }
}

/// Returns the date of an explicit retention.
fn end(subject: &Subject, retention: Retention) -> Option<SystemTime> {
    Some(subject.started + DAY * retention.days?)
}

fn date(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string()
}

pub(super) fn set_versioning(subject: &mut Subject, via: Via, change: Versioning, before: &Model) -> Outcome {
    if before.versions.is_none() {
        subject.version_ids.clear();
    }
    let has_lock = before.versions.as_ref().is_some_and(|versions| versions.has_lock);
    let options = match (via, change) {
        (Via::S3, Versioning::Lock(mode)) => {
            return Ok(subject.other_s3.set_object_lock(bucket(), mode.map(s3_name))?);
        }
        (Via::S3, _) => return Ok(subject.other_s3.set_versioning(bucket(), change == Versioning::Enable)?),
        (_, Versioning::Enable) => vec!["--enable"],
        (_, Versioning::Suspend) => vec!["--suspend"],
        (_, Versioning::Lock(None)) => vec![if has_lock { "--no-retention" } else { "--lock" }],
        (_, Versioning::Lock(Some(mode))) => vec![flag(mode), "1d"],
    };
    subject.run_with_codes(&[vec!["versioning", bucket(), "--yes"], options].concat(), &[0])
}

pub(super) fn change(subject: &mut Subject, via: Via, key: &str, serial: u64, change: VersionChange) -> Outcome {
    let id = subject.version_ids[&serial].clone();
    let command = |subject: &Subject, name: &str, options: &[&str], bypasses: bool| {
        let mut arguments = vec![name, key, "--version-id", id.as_str(), "--yes"];
        arguments.extend(options.iter().copied().chain(bypasses.then_some("--bypass-governance")));
        subject.run_with_codes(&arguments, &[0])
    };
    match (via, change) {
        (Via::S3, VersionChange::Destroy { bypasses }) => subject.other_s3.delete_version(key, &id, bypasses)?,
        (_, VersionChange::Destroy { bypasses }) => command(subject, "rm", &[], bypasses)?,
        (Via::S3, VersionChange::Hold(is_on)) => subject.other_s3.set_legal_hold(key, &id, is_on)?,
        (_, VersionChange::Hold(true)) => command(subject, "retain", &["--hold"], false)?,
        (_, VersionChange::Hold(false)) => command(subject, "retain", &["--release"], false)?,
        (Via::S3, VersionChange::Retain { retention, bypasses }) => {
            let retention = retention.map(|new| (s3_name(new.mode), end(subject, new).unwrap()));
            subject.other_s3.set_retention(key, &id, retention, bypasses)?;
        }
        (_, VersionChange::Retain { retention: Some(new), bypasses }) => {
            command(subject, "retain", &[flag(new.mode), &date(end(subject, new).unwrap())], bypasses)?;
        }
        (_, VersionChange::Retain { bypasses, .. }) => command(subject, "retain", &["--no-retention"], bypasses)?,
        (_, VersionChange::Tag(tag)) => {
            let query = [("tagging", ""), ("versionId", id.as_str())];
            subject.other_s3.request("PUT", key, &query, &[], tagging(tag).as_bytes())?;
        }
        (_, VersionChange::Copy) => {
            let source = format!("/{key}?versionId={id}");
            subject.other_s3.request("PUT", key, &[], &[("x-amz-copy-source", source.as_str())], &[])?;
        }
    }
    Ok(())
}

/// Returns true if `error` reports a lock or the state of a bucket or directory, and not a fault.
pub(super) fn is_refusal(error: &(dyn Error + 'static)) -> bool {
    match error.downcast_ref::<S3Error>() {
        Some(error) => matches!(error, S3Error::Status { status: 403 | 409, .. }),
        None => ["is locked", "object lock", "has versions", "is not empty", "would drop", "Operation not permitted"]
            .iter()
            .any(|cause| error.to_string().contains(cause)),
    }
}

/// Destroys all versions, oldest first, so that none becomes current.
pub(super) fn destroy_all(subject: &mut Subject) -> Result<(), S3Error> {
    let s3 = &mut subject.other_s3;
    for ListedVersion { path, id, .. } in s3.list_versions(bucket(), 1)?.iter().rev() {
        match s3.delete_version(path, id, true) {
            Err(S3Error::Status { status: 403, .. }) => {
                s3.set_legal_hold(path, id, false)?;
                s3.delete_version(path, id, true)?;
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Counts the noncurrent versions of the directories in `scope`, which the model does not have.
pub(super) fn noncurrent_directories(subject: &mut Subject, model: &Model, scope: &str) -> usize {
    let listed = model.versions.as_ref().map(|_| subject.other_s3.list_versions(bucket(), ONE_PAGE).unwrap());
    let noncurrent = listed.into_iter().flatten().filter(|version| !version.is_latest && version.size.is_some());
    noncurrent.filter(|version| version.path.starts_with(scope) && is_directory(&version.path)).count()
}

/// Checks the listing, and reads the versions that differ from `before`. Without that, it reads all of them.
pub(super) fn check(subject: &mut Subject, before: Option<&Model>, model: &Model) {
    if model.versions.is_none() {
        return;
    }
    check_listing(subject, model, if before.is_some() { ONE_PAGE } else { 1 });
    let known = before.map_or_default(|before| before.versions_in(""));
    for (key, version, is_latest) in model.versions_in("").into_iter().filter(|listed| !known.contains(listed)) {
        let Some(file) = &version.file else { continue };
        check_version(subject, key, version, file);
        if before.is_none() && !is_latest {
            let read = subject.run(&["get", key, "-", "--version-id", &subject.version_ids[&version.serial]]).stdout;
            assert!(file.bytes == read, "cairn get returns wrong contents for version {} of {key}", version.serial);
        }
    }
}

/// Reads the versions that have not changed since the backup from which the masters were restored.
pub(super) fn check_restored(subject: &mut Subject, backup: &Model, lost: &Model) {
    let saved = backup.versions_in("");
    for (key, version, _) in lost.versions_in("") {
        // In a suspended bucket, an adopted commit replaces the null version.
        let is_saved = !version.is_null && saved.iter().any(|(_, saved, _)| *saved == version);
        if let Some(file) = version.file.as_ref().filter(|_| is_saved) {
            check_version(subject, key, version, file);
        }
    }
}

/// Compares the listing with the model, and learns the ids of new versions.
fn check_listing(subject: &mut Subject, model: &Model, page_keys: usize) {
    let mut listed = subject.other_s3.list_versions(bucket(), page_keys).unwrap();
    listed.retain(|version| !is_directory(&version.path));
    let mut versions = model.versions_in("");
    if page_keys == ONE_PAGE {
        versions.sort_by_key(|(_, version, _)| version.file.is_none());
    }
    let mut expected = Vec::new();
    for (position, (key, version, is_latest)) in versions.into_iter().enumerate() {
        let found = listed.get(position).map(|found| found.id.as_str()).filter(|id| *id != "null");
        let new_id = if version.is_null { "null" } else { found.unwrap_or("a new id") };
        let id = subject.version_ids.entry(version.serial).or_insert_with(|| new_id.to_owned()).clone();
        let size = version.file.as_ref().map(|file| file.bytes.len());
        expected.push(ListedVersion { path: key.to_owned(), id, is_latest, size });
    }
    assert_eq!(listed, expected, "S3 lists other versions than the model");
    let ids: BTreeSet<_> = listed.iter().map(|version| (&version.path, &version.id)).collect();
    assert_eq!(ids.len(), listed.len(), "a key has an id twice: {listed:?}");
}

fn check_version(subject: &mut Subject, key: &str, version: &Version, file: &File) {
    let (id, name) = (subject.version_ids[&version.serial].clone(), format!("version {} of {key}", version.serial));
    let reply = subject.other_s3.get_version(key, &id).unwrap_or_else(|error| panic!("cannot read {name}: {error}"));
    assert!(file.bytes == reply.body, "S3 returns wrong contents for {name}");
    assert_eq!(reply.header("x-amz-version-id"), Some(id.as_str()), "{name}");
    assert_eq!(reply.header("x-amz-object-lock-mode"), version.retention.map(|it| s3_name(it.mode)), "{name}");
    assert_eq!(reply.header("x-amz-object-lock-legal-hold") == Some("ON"), version.has_hold, "the hold of {name}");
    if let Some(retention) = version.retention {
        let found = humantime::parse_rfc3339(reply.header("x-amz-object-lock-retain-until-date").unwrap()).unwrap();
        let is_default = (subject.started + DAY..subject.started + DAY * 2).contains(&found);
        let is_right = end(subject, retention).map_or(is_default, |end| date(end) == date(found));
        assert!(is_right, "{name} is retained until {}, not as {retention:?}", date(found));
    }
    if let Some(write) = file.object {
        let found = ["etag", METADATA].map(|header| reply.header(header).unwrap_or_default().to_owned());
        if found != [subject.etags[&write].clone(), write.to_string()] {
            subject.report("a version keeps its ETag and metadata", format!("{name} has {found:?}"));
        }
    }
    let query = [("tagging", ""), ("versionId", id.as_str())];
    let tags = subject.other_s3.request("GET", key, &query, &[], &[]).unwrap().elements("Value");
    if tags != file.tag.map(|tag| tag.to_string()).as_slice() {
        subject.report("a version keeps its tags", format!("{name} has {tags:?}, not {:?}", file.tag));
    }
}
