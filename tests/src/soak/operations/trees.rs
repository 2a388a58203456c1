//! Operations on the mounts with directories.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rand::RngExt;
use rand::seq::IteratorRandom;

use super::run_simultaneously;
use crate::StopOnDrop;
use crate::soak::client::Recorded;
use crate::soak::event::{Event, Place, Race};
use crate::soak::owned_tree::OwnedTree;
use crate::soak::tree::{Step, is_directory, renamed, split};
use crate::soak::tree_client::{TreeClient, UNEXPECTED_RESULT};
use crate::soak::worker::{CELL_BYTES, INLINE_BYTES, Worker};

/// Number of steps after which a tree is finished. It keeps a tree within one page of a listing, which is atomic.
const MAX_STEPS: usize = 40;
/// Number of finished trees that a worker keeps. They stay unchanged for longer than a mount may lag.
const MAX_FINISHED_TREES: usize = 4;

/// The trees of a worker. A tree on which a call failed is left for the final checks.
#[derive(Default)]
pub(in crate::soak) struct Trees {
    current: Option<OwnedTree>,
    /// Trees that are only observed until they are removed, oldest first.
    finished: VecDeque<OwnedTree>,
}

/// Runs `change` on the worker's current tree, and then observes the tree.
fn change_tree(worker: &mut Worker, change: impl FnOnce(&mut Worker, &mut OwnedTree) -> Recorded) -> Recorded {
    let mut tree = worker.state.trees.current.take().map_or_else(|| new_tree(worker, "tree"), Ok)?;
    let (changed, client) = (change(worker, &mut tree), tree.client.clone());
    if changed.is_ok() && tree.steps < MAX_STEPS {
        worker.state.trees.current = Some(tree);
    } else if changed.is_ok() {
        worker.state.trees.finished.push_back(tree);
    }
    client.observe(worker.pick_read_place())?;
    if worker.state.trees.finished.len() > MAX_FINISHED_TREES
        && let Some(mut oldest) = worker.state.trees.finished.pop_front()
    {
        oldest.remove(&oldest.client.root.clone())?;
    }
    changed
}

/// Creates a tree that has a directory with a file and a subdirectory with another.
fn new_tree(worker: &mut Worker, name: &str) -> Recorded<OwnedTree> {
    let mut tree = OwnedTree::create(&worker.client, worker.home, name)?;
    let root = tree.client.root.clone();
    let outer = add_directory_with_file(worker, &mut tree, &root)?;
    add_directory_with_file(worker, &mut tree, &outer)?;
    Ok(tree)
}

fn add_directory_with_file(worker: &mut Worker, tree: &mut OwnedTree, parent: &str) -> Recorded<String> {
    let directory = new_directory_path(worker, parent);
    tree.take(&Step::MakeDirectory(directory.clone()))?;
    tree.write(&new_file_path(worker, &directory), &new_bytes(worker))?;
    Ok(directory)
}

fn new_directory_path(worker: &Worker, parent: &str) -> String {
    format!("{parent}{}/", worker.new_key("directory"))
}

fn new_file_path(worker: &Worker, parent: &str) -> String {
    format!("{parent}{}", worker.new_key("file"))
}

/// Returns new bytes. Their length varies, because a listing tells versions apart only by length.
fn new_bytes(worker: &mut Worker) -> Vec<u8> {
    let limit = worker.pick(&[INLINE_BYTES, INLINE_BYTES, 2 * CELL_BYTES]);
    let length = worker.random.random_range(100..limit);
    worker.client.new_bytes(length)
}

fn pick_path(worker: &mut Worker, tree: &OwnedTree, is_wanted: impl Fn(&str) -> bool) -> Option<String> {
    tree.state.0.keys().filter(|path| is_wanted(path)).choose(&mut worker.random).cloned()
}

fn pick_directory(worker: &mut Worker, tree: &OwnedTree) -> String {
    pick_path(worker, tree, is_directory).expect("a tree has its root")
}

/// Picks a directory other than the root, and creates one if there is none.
fn pick_subdirectory(worker: &mut Worker, tree: &mut OwnedTree) -> Recorded<String> {
    let root = tree.client.root.clone();
    let picked = pick_path(worker, tree, |path| is_directory(path) && path != root);
    picked.map_or_else(|| add_directory_with_file(worker, tree, &root), Ok)
}

fn pick_file(worker: &mut Worker, tree: &OwnedTree, directory: &str) -> Option<String> {
    pick_path(worker, tree, |path| path.starts_with(directory) && !is_directory(path))
}

/// Picks a file below `directory` to overwrite, or a path for a new one.
fn pick_file_to_write(worker: &mut Worker, tree: &OwnedTree, directory: &str) -> String {
    let existing = pick_file(worker, tree, directory).filter(|_| worker.random.random_ratio(1, 3));
    existing.unwrap_or_else(|| new_file_path(worker, directory))
}

/// Picks a target for a rename of `from`: a new name anywhere outside it, or sometimes an empty directory.
fn pick_target(worker: &mut Worker, tree: &OwnedTree, from: &str) -> String {
    let directory = pick_path(worker, tree, |path| is_directory(path) && !path.starts_with(from));
    let directory = directory.expect("the root is outside every subdirectory");
    let replaces = !tree.state.has_children(&directory) && worker.random.random();
    if replaces { directory } else { new_directory_path(worker, &directory) }
}

pub(super) fn make_directory(worker: &mut Worker) -> Recorded {
    change_tree(worker, |worker, tree| {
        let parent = pick_directory(worker, tree);
        tree.take(&Step::MakeDirectory(new_directory_path(worker, &parent)))
    })
}

pub(super) fn write(worker: &mut Worker) -> Recorded {
    change_tree(worker, |worker, tree| {
        let directory = pick_directory(worker, tree);
        let path = pick_file_to_write(worker, tree, &directory);
        tree.write(&path, &new_bytes(worker))
    })
}

pub(super) fn delete(worker: &mut Worker) -> Recorded {
    change_tree(worker, |worker, tree| {
        let Some(path) = pick_file(worker, tree, "") else { return Ok(()) };
        tree.take(&Step::Unlink(path))?;
        tree.take(&Step::Sync)
    })
}

pub(super) fn remove_recursively(worker: &mut Worker) -> Recorded {
    change_tree(worker, |worker, tree| {
        let directory = pick_subdirectory(worker, tree)?;
        tree.remove(&directory)
    })
}

/// Calls `rmdir` on a directory right after a file in it was closed. The other mount may have it cached as empty.
pub(super) fn remove_non_empty(worker: &mut Worker) -> Recorded {
    change_tree(worker, |worker, tree| {
        let parent = pick_directory(worker, tree);
        let (directory, mount) = (new_directory_path(worker, &parent), worker.pick(&Place::MOUNTS));
        tree.take(&Step::MakeDirectory(directory.clone()))?;
        tree.client.observe(mount)?;
        tree.write(&new_file_path(worker, &directory), &new_bytes(worker))?;
        let expected: &[i32] = if mount == tree.home { &[libc::ENOTEMPTY] } else { &[libc::ENOTEMPTY, libc::ENOENT] };
        let removed = tree.client.attempt(mount, &Step::RemoveDirectory(directory), expected)?;
        if removed { Err(UNEXPECTED_RESULT) } else { Ok(()) }
    })
}

/// Renames a directory, sometimes directly after the deletion of a file below it.
pub(super) fn rename(worker: &mut Worker) -> Recorded {
    change_tree(worker, |worker, tree| {
        let from = pick_subdirectory(worker, tree)?;
        let to = pick_target(worker, tree, &from);
        if let Some(path) = pick_file(worker, tree, &from).filter(|_| worker.random.random_ratio(1, 3)) {
            tree.take(&Step::Unlink(path))?;
        }
        rename_while_listing(tree, &Step::Rename { from, to })
    })
}

/// Renames a directory while one file below it is being written, and another is being read.
pub(super) fn rename_with_open_files(worker: &mut Worker) -> Recorded {
    change_tree(worker, |worker, tree| {
        let from = pick_subdirectory(worker, tree)?;
        let (to, written) = (pick_target(worker, tree, &from), pick_file_to_write(worker, tree, &from));
        let read = pick_file(worker, tree, &from).filter(|path| *path != written);
        let reader = read.as_ref().map(|path| tree.client.start_reading(tree.home, path)).transpose()?;
        let writer = tree.client.start_writing(tree.home, &written, &new_bytes(worker))?;
        tree.client.record_buffer(&writer);
        let result = rename_while_listing(tree, &Step::Rename { from: from.clone(), to: to.clone() });
        // Also after a rename with an unknown outcome, a commit must go to wherever the directory is.
        let paths = vec![written.clone(), renamed(&written, &from, &to)];
        let step = tree.client.finish_writing(writer, paths, &new_bytes(worker))?;
        result?;
        tree.apply(&step);
        reader.zip(read).map_or(Ok(()), |(reader, path)| tree.client.finish_reading(reader, renamed(&path, &from, &to)))
    })
}

/// Takes a step while another thread keeps listing the tree with the command line.
fn rename_while_listing(tree: &mut OwnedTree, step: &Step) -> Recorded {
    let (client, has_ended) = (tree.client.clone(), AtomicBool::new(false));
    let (listed, first_listing) = std::sync::mpsc::sync_channel(0);
    thread::scope(|scope| {
        let _end = StopOnDrop(&has_ended);
        scope.spawn(|| {
            let mut result = client.observe(Place::CommandLine);
            listed.send(()).expect("the renaming thread waits for the first listing");
            while result.is_ok() && !has_ended.load(Ordering::Relaxed) {
                result = client.observe(Place::CommandLine);
            }
        });
        first_listing.recv().expect("the listing thread panicked");
        tree.take(step)
    })
}

/// Observes a tree that has not changed for some time.
pub(super) fn observe_finished(worker: &mut Worker) -> Recorded {
    let place = worker.pick_read_place();
    let tree = worker.state.trees.finished.iter().choose(&mut worker.random);
    tree.map_or(Ok(()), |tree| tree.client.observe(place).map(drop))
}

/// Makes both mounts race to create the same directory.
pub(super) fn race_to_make_directory(worker: &mut Worker) -> Recorded {
    let tree = OwnedTree::create(&worker.client, worker.home, "race")?;
    let step = Step::MakeDirectory(new_directory_path(worker, &tree.client.root));
    race(worker, &tree.client, &[step.clone(), step], libc::EEXIST)
}

/// Makes both mounts race to rename the same directory, or to rename two directories to the same name.
pub(super) fn race_to_rename(worker: &mut Worker) -> Recorded {
    let mut tree = new_tree(worker, "race")?;
    let root = tree.client.root.clone();
    let from = pick_path(worker, &tree, |path| split(path).0 == root).expect("a new tree has a subdirectory");
    let to = new_directory_path(worker, &root);
    let rival = if worker.random.random() {
        Step::Rename { from: from.clone(), to: new_directory_path(worker, &root) }
    } else {
        Step::Rename { from: add_directory_with_file(worker, &mut tree, &root)?, to: to.clone() }
    };
    race(worker, &tree.client, &[Step::Rename { from, to }, rival], libc::ENOTEMPTY)
}

/// Attempts one step on each mount concurrently. The loser gets `lost`, or `ENOENT` if it does not see a directory.
fn race(worker: &Worker, tree: &TreeClient, steps: &[Step; 2], lost: i32) -> Recorded {
    tree.observe(worker.other_mount)?;
    let start = worker.client.clock().now();
    let results = run_simultaneously(&Place::MOUNTS, |mount| {
        tree.attempt(*mount, &steps[*mount as usize], &[lost, libc::ENOENT])
    });
    let winners = results.iter().filter(|result| **result == Ok(true)).count();
    let errors = results.iter().filter(|result| result.is_err()).count();
    let span = worker.client.clock().since(start);
    worker.client.record(&Event::Race(Race { key: tree.root.clone(), span, winners, errors }));
    tree.observe(Place::CommandLine).map(drop)
}
