//! The operations that soak workers choose from at random.
//!
//! To add one, write a function and list it in [`OPERATIONS`]. Calls through `Client`, `Reader` and `Writer` are
//! recorded and checked automatically. Two workers must not write the same key on the same mount, except for logs and
//! under locks: they would share a write session, and neither could predict the content.

mod locks;
mod long_lived;
mod objects;
mod past_states;

mod private;
mod races;
mod readers;
mod shared;
mod tenants;
mod trees;
mod uploads;

use std::thread;

use super::client::{Client, Recorded};
use super::worker::Worker;
pub(super) use trees::Trees;

pub(super) struct Operation {
    pub(super) name: &'static str,
    /// Relative frequency.
    pub(super) weight: u32,
    pub(super) needs_both_mounts: bool,
    pub(super) run: fn(&mut Worker) -> Recorded,
}

const fn on_one_mount(name: &'static str, weight: u32, run: fn(&mut Worker) -> Recorded) -> Operation {
    Operation { name, weight, needs_both_mounts: false, run }
}

const fn on_both_mounts(name: &'static str, weight: u32, run: fn(&mut Worker) -> Recorded) -> Operation {
    Operation { name, weight, needs_both_mounts: true, run }
}

const fn through_gateway(name: &'static str, weight: u32, run: fn(&mut Worker) -> Recorded) -> Operation {
    on_one_mount(name, weight, run)
}

const fn between_tenants(name: &'static str, weight: u32, run: fn(&mut Worker) -> Recorded) -> Operation {
    on_one_mount(name, weight, run)
}

const RECORD_STATE: Operation = on_one_mount("record-state", 8, past_states::record);
const UNDELETE: Operation = on_one_mount("undelete", 2, past_states::undelete);

/// The operations with which every worker begins, so that even a short run on a slow machine compares past states.
pub(super) const FIRST_OPERATIONS: &[Operation] = &[RECORD_STATE, UNDELETE];

pub(super) const OPERATIONS: &[Operation] = &[
    on_one_mount("overwrite", 4, private::overwrite),
    on_one_mount("append", 4, private::append),
    on_one_mount("write-in-place", 3, private::write_in_place),
    on_one_mount("write-sparsely", 3, private::write_sparsely),
    on_one_mount("truncate", 2, private::truncate),
    on_one_mount("ftruncate", 2, private::ftruncate),
    on_one_mount("copy", 3, private::copy),
    on_one_mount("delete-and-create", 4, private::delete),
    on_one_mount("synchronous-write", 2, private::write_synchronously),
    on_one_mount("read-only-fsync", 1, private::sync_read_only),
    on_one_mount("rename-chain", 4, private::rename_chain),
    on_one_mount("put-mv-rm", 1, private::use_command_line),
    on_one_mount("shared-overwrite", 4, shared::overwrite),
    on_one_mount("shared-rename", 3, shared::rename_over),
    on_one_mount("shared-delete", 1, shared::delete),
    on_one_mount("shared-read", 6, shared::read),
    on_one_mount("object-read", 5, objects::read_on_mount),
    on_one_mount("log-append", 8, shared::append_to_log),
    on_one_mount("log-read", 4, shared::read_log),
    on_one_mount("flock", 5, locks::flock),
    on_one_mount("fcntl-lock", 5, locks::fcntl),
    on_one_mount("list", 2, readers::list),
    on_one_mount("stat", 3, readers::stat),
    on_one_mount("read", 6, readers::read),
    on_one_mount("long-lived-writer", 4, long_lived::write),
    on_one_mount("long-lived-reader", 4, long_lived::read),
    RECORD_STATE,
    on_one_mount("compare-past-state", 4, past_states::compare),
    UNDELETE,
    on_one_mount("revert-tree", 2, past_states::revert_tree),
    on_one_mount("thin-out", 1, past_states::thin_out),
    on_both_mounts("open-together", 14, readers::open_together),
    on_both_mounts("fstat-between-reads", 6, readers::fstat_between_reads),
    on_both_mounts("rename-race", 4, races::rename),
    on_both_mounts("create-race", 3, races::create_exclusively),
];

/// The operations on the mounts with directories. A worker begins by running each once.
pub(super) const TREE_OPERATIONS: &[Operation] = &[
    on_both_mounts("tree-rename-open-files", 5, trees::rename_with_open_files),
    on_both_mounts("tree-rmdir-non-empty", 2, trees::remove_non_empty),
    on_both_mounts("tree-mkdir-race", 1, trees::race_to_make_directory),
    on_both_mounts("tree-rename-race", 1, trees::race_to_rename),
    on_both_mounts("tree-rename", 4, trees::rename),
    on_both_mounts("tree-mkdir", 3, trees::make_directory),
    on_both_mounts("tree-write", 5, trees::write),
    on_both_mounts("tree-delete", 2, trees::delete),
    on_both_mounts("tree-remove", 2, trees::remove_recursively),
    on_both_mounts("tree-observe", 4, trees::observe_finished),
];

/// The operations of the S3 workers. A worker begins by running each once.
pub(super) const S3_OPERATIONS: &[Operation] = &[
    through_gateway("s3-shared-put", 8, objects::overwrite_shared),
    through_gateway("s3-put", 6, objects::overwrite),
    through_gateway("s3-copy", 4, objects::copy),
    through_gateway("s3-multipart", 1, uploads::upload_large_object),
    through_gateway("s3-create-race", 2, uploads::race_to_create),
    through_gateway("s3-replace-race", 2, uploads::race_to_replace),
    through_gateway("s3-shared-get", 12, objects::read_shared),
    through_gateway("s3-list", 3, objects::list),
    through_gateway("s3-abort", 1, uploads::abort),
    through_gateway("s3-delete", 2, objects::delete),
    through_gateway("s3-shared-delete", 1, objects::delete_shared),
];

/// The operations of the tenants' worker. It begins by running each once.
pub(super) const TENANT_OPERATIONS: &[Operation] = &[
    between_tenants("tenant-move-file", 3, tenants::move_file),
    between_tenants("tenant-move-directory", 3, tenants::move_directory),
    between_tenants("tenant-move-beyond-quota", 1, tenants::move_beyond_quota),
];

/// Creates the keys that operations expect to exist.
pub(super) fn prepare(client: &Client) -> Recorded {
    client.gateway().map_or(Ok(()), |gateway| gateway.create_bucket())?;
    shared::prepare(client)?;
    locks::prepare(client)
}

/// Runs `task` for each input in a thread of its own, starting all at the same moment.
fn run_simultaneously<I: Sync, T: Send>(inputs: &[I], task: impl Fn(&I) -> T + Sync) -> Vec<T> {
    let barrier = std::sync::Barrier::new(inputs.len());
    let run = |input| {
        barrier.wait();
        task(input)
    };
    thread::scope(|scope| {
        let threads: Vec<_> = inputs.iter().map(|input| scope.spawn(move || run(input))).collect();
        threads.into_iter().map(|thread| thread.join().expect("a task panicked")).collect()
    })
}
