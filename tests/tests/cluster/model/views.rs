//! Compares what the mount, the command line and S3 show with the model.
//!
//! A wrong file ends the run, because later steps depend on it. Other violations are reported, and the run continues.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use cairn_tests::wait;
use serde_json::Value;

use super::state::{File, Model, Tree, within};
use super::step::{Point, bucket_of, is_directory, parents};
use super::subject::{DEADLINE, METADATA, Subject, VALUE_KEY, owner};

/// The prefix of the internal keys of uploads.
pub(super) const INTERNAL: &str = ".s3/";

/// Checks all names, sizes and permissions, and reads the selected files in all three ways.
pub(super) fn check_files(subject: &mut Subject, model: &Model, is_selected: impl Fn(&str) -> bool) {
    let (internal, listed): (Vec<_>, Vec<_>) = subject.keys(&[]).into_iter().partition(|key| key.starts_with(INTERNAL));
    if !internal.is_empty() {
        subject.report("a pattern does not match the keys of uploads", format!("{internal:?}"));
    }
    assert_same("cairn ls", listed, model.files.keys().cloned());
    check_directory("the mount", &subject.path(""), &model.files, true);
    for bucket in buckets(&model.files) {
        let listed = subject.s3.list(bucket.trim_end_matches('/'), 1000).unwrap();
        assert_same("the S3 listing", listed, within(&model.files, bucket).into_keys().skip(1));
    }
    for (key, file) in model.files.iter().filter(|(key, _)| !is_directory(key) && is_selected(key)) {
        check_contents(subject, key, file, buckets(&model.files).any(|bucket| key.starts_with(bucket)));
    }
}

/// Reads a file through the mount, with `cairn get`, and through S3 if it is in a bucket.
pub(super) fn check_contents(subject: &mut Subject, key: &str, file: &File, is_in_bucket: bool) {
    assert_bytes("cairn get", key, &subject.get(key), file);
    assert_bytes("the mount", key, &read(&subject.path(key), file), file);
    if !is_in_bucket {
        return;
    }
    let mut bytes = Vec::new();
    let outcome = subject.s3.get(key, &mut |piece| bytes.extend_from_slice(piece));
    outcome.unwrap_or_else(|error| panic!("S3 cannot read {key}: {error}"));
    assert_bytes("S3", key, &bytes, file);
    let tags = subject.s3.tag_values(key).unwrap();
    if tags != file.tag.map(|tag| tag.to_string()).as_slice() {
        subject.report("a file keeps its tags", format!("{key} has {tags:?}, not {:?}", file.tag));
    }
    if let Some(id) = file.object {
        let found =
            ["etag", METADATA].map(|name| subject.s3.header(key, name).unwrap_or_else(|error| error.to_string()));
        let expected = [subject.etags[&id].clone(), id.to_string()];
        if found != expected {
            subject.report("an object keeps its ETag and metadata", format!("{key} has {found:?}, not {expected:?}"));
        }
    }
}

pub(super) fn check_everything(subject: &mut Subject, model: &Model) {
    check_files(subject, model, |_| true);
    check_download(subject, &[], &model.files);
    for bucket in buckets(&model.files) {
        let listed = subject.s3.list_uploads(bucket.trim_end_matches('/')).unwrap();
        let open = model.uploads.iter().filter(|(key, _)| key.starts_with(bucket));
        if !listed.iter().eq(open.map(|(_, upload)| &subject.uploads[&upload.id].0)) {
            subject.report("exactly the unfinished uploads are open", format!("{bucket} has {listed:?}"));
        }
    }
    if model.has_history {
        assert_same("cairn ls --deleted", deleted_keys(subject, model), model.deleted.keys().cloned());
    }
    if let Some(value) = &model.value {
        assert_eq!(subject.run(&["kv", "get", VALUE_KEY]).text().trim_end(), value);
    }
    // The masters may not have dropped the versions yet whose data was collected before a restore.
    if wait::within(DEADLINE, || subject.cluster.fsck(&[]).ok.then_some(())).is_none() {
        subject.report("fsck finds no problem", format!("{:?}", subject.cluster.fsck(&[])));
    }
}

pub(super) fn check_point(subject: &Subject, point: Point, tree: &Tree) {
    check_download(subject, &["--at", &subject.points[&point]], tree);
}

/// Checks that only snapshots lead to the purged files. The space checks show that their chunks are deleted.
pub(super) fn check_purged(subject: &mut Subject, scope: &str, before: &Model, after: &Model) {
    let known: BTreeSet<_> = before.files.keys().chain(before.history_bytes.keys()).collect();
    for key in known.into_iter().filter(|key| key.starts_with(scope)) {
        check_versions_are_gone(subject, key, |_| true);
    }
    for point in after.points.keys().filter(|point| matches!(point, Point::Time(_))) {
        let listed = subject.keys(&[&format!("{scope}*"), "--at", &subject.points[point]]);
        assert!(listed.is_empty(), "{point:?} still has the purged keys {listed:?}");
    }
    let parts = subject.keys(&["--deleted", &format!("{INTERNAL}parts/*")]);
    if !parts.is_empty() {
        subject.report("the history keeps no parts, which a purge would miss", format!("{parts:?}"));
    }
}

/// Checks that `key` has none of the selected versions, except in snapshots. `versions` checks those of S3.
pub(super) fn check_versions_are_gone(subject: &mut Subject, key: &str, is_selected: impl Fn(&Value) -> bool) {
    let mut versions = subject.lines(&["versions", key]);
    versions.retain(|version| version["version_id"].is_null());
    if let Some(version) = versions.iter().find(|version| is_selected(version) && version["snapshots"][0].is_null()) {
        subject.report("a purged file has no version", format!("{key} has {version}"));
    }
}

/// Waits until the versions are dropped that were kept before the history was turned off.
pub(super) fn wait_for_expiry(subject: &Subject, model: &Model) {
    wait::until_true("the former history is dropped", DEADLINE, || deleted_keys(subject, model).is_empty());
}

fn deleted_keys(subject: &Subject, model: &Model) -> Vec<String> {
    let mut keys = subject.keys(&["--deleted"]);
    keys.retain(|key| !key.starts_with(INTERNAL) && !model.partly_dropped.contains(key));
    keys
}

pub(super) fn buckets(tree: &Tree) -> impl Iterator<Item = &str> {
    tree.keys().map(String::as_str).filter(|key| is_directory(key) && bucket_of(key) == *key)
}

fn check_download(subject: &Subject, options: &[&str], tree: &Tree) {
    let (root, view) = (subject.local_directory(), format!("cairn get -r {}", options.join(" ")));
    subject.run(&[&["get", "-r", "", root.to_str().unwrap()], options].concat());
    check_directory(&view, &root, tree, false);
    for (key, file) in tree.iter().filter(|(key, _)| !is_directory(key)) {
        assert_bytes(&view, key, &read(&root.join(key), file), file);
    }
}

/// Compares the entries below `root` with `tree`. A download has no owners, and its umask restricts all modes.
pub(super) fn check_directory(view: &str, root: &Path, tree: &Tree, is_mount: bool) {
    let mut expected: Tree =
        tree.keys().flat_map(|key| parents(key)).map(|parent| (parent.to_owned(), File::empty(0o755))).collect();
    expected.extend(tree.clone());
    let describe = |key: &str, is_link: bool, size: u64, mode: u32, owner: (u32, u32)| {
        let kind = if is_link { "link" } else { "entry" };
        let size = if is_directory(key) { 0 } else { size };
        match (is_mount, tree.contains_key(key)) {
            (true, _) => format!("{kind} {key}, {size} bytes, mode {mode:o}, owner {owner:?}"),
            (false, true) => format!("{kind} {key}, {size} bytes, mode {mode:o}"),
            (false, false) => format!("{kind} {key}"),
        }
    };
    let found = walk(root, "").into_iter().map(|(key, found)| {
        describe(&key, found.is_symlink(), found.len(), found.mode() & 0o7777, (found.uid(), found.gid()))
    });
    let umask = umask();
    let expected = expected.iter().map(|(key, file)| {
        let mode = if is_mount || file.is_link { file.mode } else { file.mode & !umask };
        describe(key, file.is_link, file.bytes.len() as u64, mode, owner(file.has_other_owner))
    });
    assert_same(view, found, expected);
}

/// Returns the umask of this process without changing it, which would affect its other threads.
fn umask() -> u32 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    u32::from_str_radix(status.lines().find_map(|line| line.strip_prefix("Umask:")).unwrap().trim(), 8).unwrap()
}

/// Returns the entries below the directory `prefix` of `root` by their keys, without those of uploads.
pub(super) fn walk(root: &Path, prefix: &str) -> BTreeMap<String, Metadata> {
    let mut entries = BTreeMap::new();
    for entry in fs::read_dir(root.join(prefix)).unwrap().map(Result::unwrap) {
        let is_directory = entry.file_type().unwrap().is_dir();
        let key = format!("{prefix}{}{}", entry.file_name().display(), if is_directory { "/" } else { "" });
        if key == INTERNAL {
            continue;
        }
        if is_directory {
            entries.extend(walk(root, &key));
        }
        entries.insert(key, entry.metadata().unwrap());
    }
    entries
}

fn read(path: &Path, file: &File) -> Vec<u8> {
    let bytes =
        if file.is_link { fs::read_link(path).map(|to| to.into_os_string().into_vec()) } else { fs::read(path) };
    bytes.unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

fn assert_same(view: &str, found: impl IntoIterator<Item = String>, expected: impl IntoIterator<Item = String>) {
    let (found, expected): (BTreeSet<_>, BTreeSet<_>) = (found.into_iter().collect(), expected.into_iter().collect());
    assert!(found == expected, "{view} shows {:?} instead of {:?}", &found - &expected, &expected - &found);
}

pub(super) fn assert_bytes(view: &str, key: &str, found: &[u8], file: &File) {
    assert!(
        file.bytes == found,
        "{view} returns wrong contents for {key}: {} bytes for {}, of which the first {} are right",
        found.len(),
        file.bytes.len(),
        found.iter().zip(&file.bytes).take_while(|(found, expected)| found == expected).count()
    );
}
