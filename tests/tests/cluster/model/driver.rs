//! Performs steps through the command line, the mount and the gateway.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::Write;
use std::os::unix::fs::{FileExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use cairn_fs::client::{Client, ClientOptions};
use cairn_tests::s3_client::Condition;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, wait};
use nix::fcntl::{FallocateFlags, fallocate};

use super::state::{HOLE_BYTES, LINK_TARGET, Model, within};
use super::step::{Data, Edit, Point, Step, Uploader, Via, bucket_of, is_directory};
use super::subject::{DEADLINE, FILE_BACKUP, MASTER_BACKUP, METADATA, Outcome, Subject, VALUE_KEY, owner, tagging};
use super::{disaster, faults, pools, queue, settings, space, versions, views};
use crate::console::tab::Tab;

const UNREACHABLE_QUOTA_BYTES: usize = 1 << 30;
const LOCK_PERIOD: Duration = Duration::from_secs(10);

/// Performs `step`, which changes the model from `before` to `after`.
#[expect(clippy::too_many_lines, reason = "it has one arm for each step")]
pub(super) fn perform(subject: &mut Subject, step: &Step, before: &Model, after: &Model) -> Outcome {
    match step {
        Step::Write { via, key, data, mode } => write(subject, *via, key, *data, *mode)?,
        Step::Overwrite { via: Uploader::Console, key, data } => {
            Tab::of_administrator(&subject.cluster).upload(key, &data.bytes());
        }
        Step::Overwrite { via: Uploader::Library, key, data } => put_with_library(subject, key, *data)?,
        Step::PutMarker { via: Via::S3, key } => subject.s3.put_with_header(key, &[], METADATA, "0").map(drop)?,
        Step::PutMarker { key, .. } => command(subject, &["put", "/dev/null", &format!("s3://{key}")])?,
        Step::PutTree { directory, data } => put_tree(subject, directory, *data)?,
        Step::Edit { key, edit } => edit_file(&subject.path(key), *edit)?,
        Step::PostForm { key, data } => post_form(subject, key, *data)?,
        Step::Tag { key, tag } => subject.s3.set_tagging(key, tag.map(tagging).as_deref())?,
        Step::Symlink(key) => symlink(LINK_TARGET, subject.path(key))?,
        Step::Copy { via: Via::S3, from, to } => subject.s3.copy(from, to)?,
        Step::Copy { from, to, .. } => fs::copy(subject.path(from), subject.path(to)).map(drop)?,
        Step::CopyScope { from, to, at } => {
            let mut arguments = recursive(&["cp", from, to], from);
            arguments.extend(at.iter().flat_map(|at| ["--at", subject.points[at].as_str()]));
            command(subject, &arguments)?;
        }
        Step::Rename { via: Via::Mount, from, to } => fs::rename(subject.path(from), subject.path(to))?,
        Step::Rename { from, to, .. } => command(subject, &recursive(&["mv", from, to], from))?,
        Step::SetAccess { key, mode, has_other_owner } => {
            let (user, group) = owner(*has_other_owner);
            chown(subject.path(key), Some(user), Some(group))?;
            fs::set_permissions(subject.path(key), Permissions::from_mode(*mode))?;
        }
        Step::MakeDirectory { key, mode } => {
            fs::create_dir(subject.path(key))?;
            fs::set_permissions(subject.path(key), Permissions::from_mode(*mode))?;
        }
        Step::CreateBucket(bucket) => subject.s3.create_bucket(bucket.trim_end_matches('/'))?,
        Step::DeleteBucket(bucket) => subject.s3.delete_bucket(bucket.trim_end_matches('/'))?,
        Step::Configure { key, setting, is_set } => settings::configure(subject, key, *setting, *is_set)?,
        Step::Expire(key) => settings::expire(subject, key)?,
        Step::Remove { via: Via::Command, key } => command(subject, &["rm", key])?,
        Step::Remove { via: Via::Mount, key } => fs::remove_file(subject.path(key))?,
        Step::Remove { via: Via::S3, key } => subject.s3.delete(key)?,
        Step::RemoveTree { via, directory } => remove_tree(subject, *via, directory, before)?,
        Step::Purge(scope) => purge(subject, scope, before)?,
        Step::Undelete { scope, at: None } => command(subject, &["undelete", &pattern(scope), "--yes"])?,
        Step::Undelete { scope, at: Some(at) } => {
            command(subject, &["undelete", &pattern(scope), "--at", &subject.points[at]])?;
        }
        Step::Revert { scope, at } => {
            let mut arguments = recursive(&["revert", scope, "--at", &subject.points[at], "--yes"], scope);
            // The model does not know the identity of files. `history/accidents.rs` tests the moves.
            arguments.extend(arguments.contains(&"-r").then_some("--ignore-moves"));
            command(subject, &arguments)?;
        }
        Step::Recode { scope, layout } => recode(subject, scope, layout, before)?,
        Step::StartUpload { key, id } => {
            let upload = subject.s3.create_upload_with_header(key, METADATA, &id.to_string())?;
            subject.uploads.insert(*id, (upload, BTreeMap::new()));
        }
        Step::UploadPart { key, index, data } => {
            let (upload, etags) = subject.uploads.get_mut(&before.uploads[key].id).unwrap();
            etags.insert(*index, subject.s3.upload_part(upload, index + 1, &data.bytes())?);
        }
        Step::CopyPart { key, index, from } => {
            let (upload, etags) = subject.uploads.get_mut(&before.uploads[key].id).unwrap();
            etags.insert(*index, subject.s3.copy_part(upload, index + 1, from)?);
        }
        Step::CompleteUpload(key) => complete_upload(subject, key, before)?,
        Step::AbortUpload(key) => subject.s3.abort_upload(&subject.uploads[&before.uploads[key].id].0)?,
        Step::SetVersioning { via, change } => versions::set_versioning(subject, *via, *change, before)?,
        Step::ChangeVersion { via, key, serial, change } => versions::change(subject, *via, key, *serial, *change)?,
        Step::DestroyVersions => versions::destroy_all(subject)?,
        Step::Refused(step) => {
            let error = perform(subject, step, before, after).err().ok_or("the step was not refused")?;
            assert!(versions::is_refusal(&*error), "the step failed for another reason: {error}");
        }
        Step::Elect => faults::elect(subject),
        Step::Record(point) => record(subject, *point),
        Step::DeleteSnapshot(point) => delete_snapshot(subject, *point),
        Step::LockSnapshot(point) => lock_snapshot(subject, *point),
        Step::ShiftClock { daemon, seconds } => faults::shift_clock(subject, *daemon, *seconds),
        Step::RunShortOfSpace(daemon) => faults::run_short_of_space(subject, daemon),
        Step::Undo { key, .. } => undo(subject, key)?,
        Step::SetHistory(false) => command(subject, &["settings", "set", "--history", "off"])?,
        Step::SetHistory(true) => {
            // Versions that the masters have not dropped yet would stay for the new period.
            views::wait_for_expiry(subject, after);
            command(subject, &["settings", "set", "--history", "1d"])?;
        }
        Step::SetLayout(layout) => command(subject, &["settings", "set", "--layout", layout])?,
        Step::SetQuota(prefix) => set_quota(subject, prefix, UNREACHABLE_QUOTA_BYTES)?,
        Step::RemoveQuota(prefix) => command(subject, &["quota", "remove", prefix])?,
        Step::OverQuota { prefix, step } => {
            set_quota(subject, prefix, 1)?;
            let refusal = perform(subject, step, before, after).err().ok_or("the step exceeded the quota")?;
            assert!(refusal.to_string().to_lowercase().contains("quota"), "not refused by the quota: {refusal}");
            subject.synchronize_mount();
            set_quota(subject, prefix, UNREACHABLE_QUOTA_BYTES)?;
        }
        Step::SetValue { text, appends: true } => command(subject, &["kv", "append", VALUE_KEY, text])?,
        Step::SetValue { text, appends: false } => command(subject, &["kv", "put", VALUE_KEY, text])?,
        Step::Queue(change) => queue::change(subject, *change, before)?,
        Step::Pools(change) => pools::change(subject, *change)?,
        Step::BackUpFiles => command(subject, &["backup", "create", FILE_BACKUP])?,
        Step::PruneBackups => command(subject, &["backup", "prune", FILE_BACKUP, "--keep", "1", "--yes"])?,
        Step::RestoreFiles { scope, overwrites } => restore_files(subject, scope, *overwrites)?,
        Step::BackUpMasters => command(subject, &["master", "backup", MASTER_BACKUP])?,
        Step::LoseMasters => disaster::lose_masters(subject, before, after),
        Step::Verify | Step::VerifyPoint(_) | Step::Settle => {}
    }
    Ok(())
}

fn command(subject: &Subject, arguments: &[&str]) -> Outcome {
    subject.run_with_codes(arguments, &[0])
}

/// Reverses the newest step that changed `key`, whoever made it.
fn undo(subject: &Subject, key: &str) -> Outcome {
    let arguments = ["undo", key, "--all", "--pause", "0s"];
    let preview: Vec<serde_json::Value> = subject.cluster.run(&[&arguments[..], &["--json"]].concat()).json_lines();
    command(subject, &[&arguments[..], &["--change", &preview[0]["change"].to_string(), "--yes"]].concat())
}

/// Adds `-r` if `scope` is a directory.
fn recursive<'a>(arguments: &[&'a str], scope: &str) -> Vec<&'a str> {
    arguments.iter().copied().chain(is_directory(scope).then_some("-r")).collect()
}

fn pattern(scope: &str) -> String {
    if is_directory(scope) { format!("{scope}*") } else { scope.to_owned() }
}

/// Replaces the contents of a file. Only a new file gets `mode`.
fn write_file(path: &Path, offset: usize, data: Data, mode: u32) -> Outcome {
    let is_new = !path.try_exists()?;
    let file = File::create(path)?;
    if is_new {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    file.write_all_at(&data.bytes(), offset as u64)?;
    Ok(file.sync_all()?)
}

fn write(subject: &mut Subject, via: Via, key: &str, data: Data, mode: u32) -> Outcome {
    match via {
        Via::Mount => write_file(&subject.path(key), 0, data, mode),
        Via::Command => {
            let source = subject.local_directory().join("file");
            write_file(&source, 0, data, mode)?;
            let path = if data.id.is_multiple_of(2) { "relay" } else { "auto" };
            command(subject, &["put", source.to_str().unwrap(), key, "--write-path", path])
        }
        Via::S3 => {
            let etag = subject.s3.put_with_header(key, &data.bytes(), METADATA, &data.id.to_string())?;
            subject.etags.insert(data.id, etag);
            Ok(())
        }
    }
}

fn put_with_library(subject: &Subject, key: &str, data: Data) -> Outcome {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = Client::connect(ClientOptions::new(subject.cluster.addresses(), "model")).await?;
        let stored = client.blobs().put(key, data.bytes()).await;
        client.close().await;
        Ok(stored.map(drop)?)
    })
}

fn post_form(subject: &mut Subject, key: &str, data: Data) -> Outcome {
    let fields = [(METADATA, &*data.id.to_string()), ("tagging", &*tagging(data.id))];
    subject.etags.insert(data.id, subject.s3.post_form(key, &fields, &data.bytes())?);
    Ok(())
}

fn put_tree(subject: &Subject, directory: &str, data: Data) -> Outcome {
    let source = subject.local_directory();
    fs::set_permissions(&source, Permissions::from_mode(0o700))?;
    write_file(&source.join("a"), HOLE_BYTES, data, 0o600)?;
    symlink(LINK_TARGET, source.join("b"))?;
    command(subject, &["put", "-r", source.to_str().unwrap(), directory])
}

fn edit_file(path: &Path, edit: Edit) -> Outcome {
    let mut file = OpenOptions::new().write(true).append(matches!(edit, Edit::Append(_))).open(path)?;
    match edit {
        Edit::WriteAt(offset, data) => file.write_all_at(&data.bytes(), offset as u64)?,
        Edit::Append(data) => file.write_all(&data.bytes())?,
        Edit::Resize(length) => file.set_len(length as u64)?,
        Edit::Punch { offset, length } => {
            let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
            fallocate(&file, flags, offset.try_into()?, length.try_into()?)?;
        }
    }
    Ok(file.sync_all()?)
}

fn remove_tree(subject: &mut Subject, via: Via, directory: &str, before: &Model) -> Outcome {
    match via {
        Via::Command => command(subject, &["rm", "-r", "--yes", directory]),
        Via::Mount => Ok(fs::remove_dir_all(subject.path(directory))?),
        Via::S3 => {
            let (bucket, files) = (bucket_of(directory), within(&before.files, directory));
            let names: Vec<&str> =
                files.keys().map(|key| &key[bucket.len()..]).filter(|name| !name.is_empty()).collect();
            Ok(subject.s3.delete_many(bucket.trim_end_matches('/'), &names)?)
        }
    }
}

fn purge(subject: &mut Subject, scope: &str, before: &Model) -> Outcome {
    let former_keys = before.former_keys(scope);
    let blobs = if former_keys.is_empty() { Vec::new() } else { subject.lines(&["ls", &pattern(scope)]) };
    // Exit code 5 reports versions that a snapshot or a lock holds.
    let is_held = before.is_held(scope) || before.has_locked_version(scope);
    let codes: &[i32] = match (is_held, former_keys.iter().any(|key| before.is_held(key))) {
        (true, _) => &[5],
        (false, true) => &[0, 5],
        (false, false) => &[0],
    };
    subject.run_with_codes(&recursive(&["rm", "--purge", "--yes", "-f", scope], scope), codes)?;
    for key in &former_keys {
        views::check_versions_are_gone(subject, key, |version| {
            blobs.iter().any(|blob| blob["uuid"] == version["uuid"])
        });
    }
    Ok(())
}

fn recode(subject: &Subject, scope: &str, layout: &str, before: &Model) -> Outcome {
    // Locked data is reported if the layout has fewer code chunks.
    let codes: &[i32] = if before.has_locked_version(scope) || before.is_held(scope) { &[0, 1, 5] } else { &[0] };
    subject.run_with_codes(&["recode", &pattern(scope), "--layout", layout], codes)
}

fn complete_upload(subject: &mut Subject, key: &str, before: &Model) -> Outcome {
    let (id, quota) = (before.uploads[key].id, before.quotas.get(bucket_of(key)));
    if let Some(prefix) = quota {
        set_quota(subject, prefix, *space::usage(before, prefix).end())?;
    }
    let (upload, parts) = &subject.uploads[&id];
    let parts: Vec<String> = parts.values().cloned().collect();
    subject.etags.insert(id, subject.s3.complete_upload(upload, &parts, Condition::Always)?);
    quota.map_or(Ok(()), |prefix| set_quota(subject, prefix, UNREACHABLE_QUOTA_BYTES))
}

fn record(subject: &mut Subject, point: Point) {
    let text = match point {
        Point::Time(_) => {
            let now = CommandOutput::run(Command::new("date").args(["-u", "+%FT%T.%3NZ"]), COMMAND_DEADLINE);
            now.expect_success().text().trim().to_owned()
        }
        Point::Snapshot(id) => {
            let name = format!("snapshot-{id}");
            subject.run(&["snapshot", "create", &name]);
            name
        }
    };
    subject.points.insert(point, text);
}

fn lock_snapshot(subject: &mut Subject, point: Point) {
    subject.locks.insert(point, Instant::now() + LOCK_PERIOD);
    subject.run(&["snapshot", "lock", &subject.points[&point], "--for", &format!("{LOCK_PERIOD:?}"), "--yes"]);
}

fn delete_snapshot(subject: &mut Subject, point: Point) {
    let lock = subject.locks.remove(&point);
    wait::until_true_polling_slowly("the snapshot is deleted", DEADLINE, || {
        let output = subject.cluster.run(&["snapshot", "delete", &subject.points[&point], "--yes"]);
        assert!(output.succeeded() || (lock.is_some() && output.stderr.contains("is locked")), "{output}");
        output.succeeded()
    });
    assert!(lock.is_none_or(|end| Instant::now() >= end), "{point:?} was deleted while it was locked");
}

fn set_quota(subject: &Subject, prefix: &str, bytes: usize) -> Outcome {
    command(subject, &["quota", "set", prefix, "--bytes", &format!("{bytes}B")])
}

fn restore_files(subject: &Subject, scope: &str, overwrites: bool) -> Outcome {
    let mut arguments = vec!["backup", "restore", FILE_BACKUP, "--no-settings"];
    if !scope.is_empty() {
        arguments.extend([if is_directory(scope) { "--prefix" } else { "--key" }, scope]);
    }
    arguments.extend(overwrites.then_some("--overwrite"));
    // Exit code 4 reports skipped keys. They may differ only in their times, which the model does not have.
    subject.run_with_codes(&arguments, if overwrites { &[0] } else { &[0, 4] })
}
