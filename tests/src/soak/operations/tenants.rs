//! Operations in which the administrator moves files between the prefixes of the two tenants.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;

use crate::soak::client::{Client, EXIT_NOT_FOUND, Recorded, Target};
use crate::soak::content::HEADER_BYTES;
use crate::soak::event::{Access, ErrorCode, Place, Route};
use crate::soak::tenant::{QUOTA_BYTES, Tenant};
use crate::soak::tenant_client::{delete_all, list, look_up, record};
use crate::soak::worker::{CELL_BYTES, INLINE_BYTES, Worker};
use crate::wait;

/// Time for a mount to show a moved file. It exceeds the longest fault.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(90);
const EXIT_FAILED: i32 = 1;
const EXIT_INCOMPLETE: i32 = 5;

/// A file that moves from one tenant to the other, alone or with its directory.
struct Handover {
    client: Client,
    giver: Tenant,
    receiver: Tenant,
    /// The file's path on both tenants' mounts.
    path: String,
    directory: Option<String>,
}

pub(super) fn move_file(worker: &mut Worker) -> Recorded {
    Handover::new(worker, false)?.run(worker)
}

pub(super) fn move_directory(worker: &mut Worker) -> Recorded {
    Handover::new(worker, true)?.run(worker)
}

/// Fills more than half of each quota, so that the rename must fail.
pub(super) fn move_beyond_quota(worker: &mut Worker) -> Recorded {
    let with_directory = worker.random.random();
    let handover = Handover::new(worker, with_directory)?;
    let Handover { client, giver, receiver, path, .. } = &handover;
    let target = client.target(Place::CommandLine, &receiver.key(path), Access::Write)?;
    for key in [giver.key(path), receiver.key("filler")] {
        client.with_file(&client.new_bytes(QUOTA_BYTES / 2 + 1), |file| target.command(&["put", file, &key], &[]))?;
    }
    let start = target.now();
    let renamed = handover.with_rename_arguments(|arguments| target.command(arguments, &[EXIT_FAILED]))?;
    if !renamed.succeeded() && !renamed.stderr.contains("quota") {
        return Err(target.record_failure(start, "mv", ErrorCode::Exit(EXIT_FAILED), renamed.stderr));
    }
    record(client, *receiver, &target.key, Route::RenameBeyondQuota, start, renamed.succeeded());
    Ok(())
}

impl Handover {
    /// Chooses the direction and the names, and frees both quotas.
    fn new(worker: &mut Worker, with_directory: bool) -> Recorded<Self> {
        delete_all(&worker.client)?;
        let mut tenants = Place::MOUNTS.map(Tenant);
        tenants.shuffle(&mut worker.random);
        let ([giver, receiver], name) = (tenants, worker.new_key("moved"));
        let (path, directory) = if with_directory { (format!("{name}/file"), Some(name)) } else { (name, None) };
        Ok(Self { client: worker.client.with_tenant_mounts(), giver, receiver, path, directory })
    }

    /// Moves a file that the giver keeps open. Both tenants then append to it, and look for each other's bytes.
    fn run(&self, worker: &mut Worker) -> Recorded {
        let Self { client, giver, receiver, path, .. } = self;
        let [given, of_giver, of_receiver] =
            [(); 3].map(|()| client.new_bytes(worker.pick(&[100, 100, INLINE_BYTES + 1, CELL_BYTES])));
        let (old_key, new_key) = (giver.key(path), receiver.key(path));

        let source = client.target(giver.0, path, Access::Write)?;
        if self.directory.is_some() {
            source.call("mkdir", || fs::create_dir(source.path().with_file_name("")))?;
        }
        source.call("create", || append(&File::create(source.path())?, &given))?;
        let reader = source.call("open", || File::open(source.path()))?;
        let writer = open_for_appending(&source)?;
        self.look_up(&old_key, &[*giver, *receiver])?;

        let administrator = client.target(Place::CommandLine, &old_key, Access::Write)?;
        self.with_rename_arguments(|arguments| administrator.command(arguments, &[]))?;
        self.look_up(&new_key, &[*receiver])?;
        // The giver may read this version for as long as the history or a snapshot has it under the old key.
        if worker.random.random() && purge(&administrator)? {
            self.look_up(&new_key, &[*giver])?;
        }

        // The giver's calls may fail from here on. Only the bytes that each tenant reads matter.
        let giver_appends_first = worker.random.random();
        if giver_appends_first {
            let _: io::Result<()> = append(&writer, &of_giver);
        }
        let destination = client.target(receiver.0, path, Access::Write)?;
        wait::within(VISIBILITY_TIMEOUT, || destination.path().try_exists().unwrap_or(true).then_some(()));
        let received = open_for_appending(&destination)?;
        destination.call("append", || append(&received, &of_receiver))?;
        self.look_up(&new_key, &[*giver, *receiver])?;

        let (start, mut seen) = (source.now(), Vec::new());
        for handle in [&reader, &writer] {
            let _: io::Result<()> = read_into(handle, &mut seen);
        }
        if !giver_appends_first {
            let _: io::Result<()> = append(&writer, &of_giver);
            let _: io::Result<()> = read_into(&writer, &mut seen);
        }
        drop((reader, writer, received));
        let _: io::Result<()> = File::open(source.path()).and_then(|file| read_into(&file, &mut seen));
        record(client, *giver, &new_key, Route::Mount, start, contains_write(&seen, &of_receiver));

        let start = destination.now();
        let seen = destination.call("read", || fs::read(destination.path()))?;
        record(client, *receiver, &old_key, Route::Mount, start, contains_write(&seen, &of_giver));
        record(client, *receiver, &new_key, Route::Mount, start, seen == [given, of_receiver].concat());
        Ok(())
    }

    fn with_rename_arguments<T>(&self, run: impl FnOnce(&[&str]) -> T) -> T {
        let moved = self.directory.as_ref().unwrap_or(&self.path);
        let (from, to) = (self.giver.key(moved), self.receiver.key(moved));
        if self.directory.is_some() { run(&["mv", "-r", &from, &to]) } else { run(&["mv", &from, &to]) }
    }

    /// Makes `tenants` look up the current version of `key`.
    fn look_up(&self, key: &str, tenants: &[Tenant]) -> Recorded {
        for file in list(&self.client, key)? {
            for tenant in tenants {
                look_up(&self.client, *tenant, &file);
            }
        }
        Ok(())
    }
}

/// Purges a key, and returns whether no version of it remains.
fn purge(target: &Target) -> Recorded<bool> {
    let start = target.now();
    // Another worker's snapshot may hold a version. A purge that is resent after a lost response finds none.
    let purged = target.command(&["rm", "--purge", "--yes", &target.key], &[EXIT_INCOMPLETE, EXIT_NOT_FOUND])?;
    if purged.code() == Some(EXIT_INCOMPLETE) && !purged.stderr.contains("still held by") {
        return Err(target.record_failure(start, "rm", ErrorCode::Exit(EXIT_INCOMPLETE), purged.stderr));
    }
    Ok(!target.command(&["versions", &target.key], &[EXIT_NOT_FOUND])?.succeeded())
}

fn open_for_appending(target: &Target) -> Recorded<File> {
    target.call("open", || File::options().read(true).append(true).open(target.path()))
}

fn append(mut file: &File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()
}

/// Adds the contents of `file` to `seen`, including those that precede an error.
fn read_into(mut file: &File, seen: &mut Vec<u8>) -> io::Result<()> {
    file.rewind()?;
    file.read_to_end(seen).map(drop)
}

fn contains_write(seen: &[u8], written: &[u8]) -> bool {
    seen.windows(HEADER_BYTES).any(|header| written.starts_with(header))
}
