//! A tree that one worker changes, with the state that the worker expects.

use super::client::{Client, Recorded};
use super::event::Place;
use super::tree::{Step, TreeState, is_directory};
use super::tree_client::{TreeClient, UNEXPECTED_RESULT};

/// A tree and its expected state. After any error the state is unknown, and the tree must not be changed again.
#[derive(Debug)]
pub(super) struct OwnedTree {
    pub(super) client: TreeClient,
    /// The mount through which the tree is changed.
    pub(super) home: Place,
    pub(super) state: TreeState,
    /// Number of steps taken so far.
    pub(super) steps: usize,
}

impl OwnedTree {
    /// Creates the top-level directory of a new tree.
    pub(super) fn create(client: &Client, home: Place, name: &str) -> Recorded<Self> {
        let root = format!("{name}-{}/", client.new_id());
        let mut tree =
            Self { client: TreeClient::new(client, root.clone()), home, state: TreeState::default(), steps: 0 };
        tree.take(&Step::MakeDirectory(root))?;
        Ok(tree)
    }

    /// Takes a step that is a single call and must succeed.
    pub(super) fn take(&mut self, step: &Step) -> Recorded {
        if !self.client.attempt(self.home, step, &[])? {
            return Err(UNEXPECTED_RESULT);
        }
        self.apply(step);
        Ok(())
    }

    pub(super) fn write(&mut self, path: &str, bytes: &[u8]) -> Recorded {
        let step = self.client.write(self.home, path, bytes)?;
        self.apply(&step);
        Ok(())
    }

    /// Updates the expected state after `step` has succeeded.
    pub(super) fn apply(&mut self, step: &Step) {
        self.state = self.state.after(step).expect("a worker only takes steps that are possible");
        self.steps += 1;
    }

    /// Removes a directory with all its entries, like `rm -r`.
    pub(super) fn remove(&mut self, directory: &str) -> Recorded {
        let paths: Vec<String> = self.state.paths_below(directory).cloned().collect();
        for path in paths.into_iter().rev().chain([directory.to_owned()]) {
            self.take(&if is_directory(&path) { Step::RemoveDirectory(path) } else { Step::Unlink(path) })?;
        }
        Ok(())
    }
}
