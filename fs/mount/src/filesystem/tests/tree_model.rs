//! Property tests that compare random operations on a tree with a model.
//!
//! Files stay open and locked while their directories are renamed. After every operation, this mount must show what was
//! written, and a new mount must show exactly the last commits and locks.

use std::collections::BTreeMap;

use cairn_client::DirectoryChange;
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_assert_eq, prop_oneof, proptest};
use proptest::test_runner::TestCaseError;

use super::kernel::WRITE;
use super::tree_kernel::TreeKernel;
use crate::filesystem::FsError;

#[derive(Debug, Clone)]
enum Step {
    Mkdir(String),
    /// Removes a file or a directory. Here and below, a number selects one of the existing paths.
    Remove(usize),
    Open(String),
    Append(usize, u8),
    Close(usize),
    /// Locks an open file, or unlocks it if it is locked.
    ToggleLock(usize),
    Rename(usize, String),
    ForgetInodes,
}

#[derive(Debug, Clone)]
enum Node {
    Directory,
    File { here: Vec<u8>, committed: Option<Vec<u8>>, handle: Option<u64>, is_locked: bool },
}

fn step() -> impl Strategy<Value = Step> {
    // `a-` sorts between `a` and the keys below `a/`.
    let path = || "(a|a-|b)(/(a|a-|b)){0,2}";
    prop_oneof![
        5 => path().prop_map(Step::Mkdir),
        2 => any::<usize>().prop_map(Step::Remove),
        5 => path().prop_map(Step::Open),
        3 => any::<(usize, u8)>().prop_map(|(index, byte)| Step::Append(index, byte)),
        1 => any::<usize>().prop_map(Step::Close),
        6 => (any::<usize>(), path()).prop_map(|(index, to)| Step::Rename(index, to)),
        3 => any::<usize>().prop_map(Step::ToggleLock),
        1 => Just(Step::ForgetInodes),
    ]
}

struct Run {
    kernel: TreeKernel,
    tree: BTreeMap<String, Node>,
}

impl Run {
    fn select(&self, index: usize) -> Option<String> {
        self.tree.keys().nth(index.checked_rem(self.tree.len())?).cloned()
    }

    fn has_parent(&self, path: &str) -> bool {
        path.rsplit_once('/').is_none_or(|(parent, _)| matches!(self.tree.get(parent), Some(Node::Directory)))
    }

    fn below(&self, path: &str) -> Vec<String> {
        self.tree.keys().filter(|other| other.starts_with(&format!("{path}/"))).cloned().collect()
    }

    async fn step(&mut self, step: Step) -> Result<(), TestCaseError> {
        match step {
            Step::Mkdir(path) if self.has_parent(&path) => {
                let expected = if self.tree.contains_key(&path) { Err(FsError::Exists) } else { Ok(()) };
                prop_assert_eq!(self.kernel.mkdir(&path).await.map(drop), expected);
                self.tree.entry(path).or_insert(Node::Directory);
            }
            Step::Open(path) if self.has_parent(&path) => {
                let new = Node::File { here: Vec::new(), committed: None, handle: None, is_locked: false };
                if let Node::File { handle: closed @ None, .. } = self.tree.entry(path.clone()).or_insert(new) {
                    *closed = Some(self.kernel.open(&path, WRITE).await?);
                }
            }
            Step::Mkdir(_) | Step::Open(_) => {}
            Step::Remove(index) => self.remove(index).await?,
            Step::Append(index, byte) => {
                let node = self.select(index).and_then(|path| self.tree.get_mut(&path));
                if let Some(Node::File { here, handle: Some(handle), .. }) = node {
                    // With `O_APPEND`, the reads of each check would commit the byte.
                    self.kernel.write(*handle, here.len(), &[byte]).await?;
                    here.push(byte);
                }
            }
            Step::Close(index) => self.close(index).await?,
            Step::ToggleLock(index) => self.toggle_lock(index).await?,
            Step::Rename(index, to) => self.rename(index, to).await?,
            Step::ForgetInodes => self.kernel.forget_all(),
        }
        Ok(())
    }

    async fn close(&mut self, index: usize) -> Result<(), TestCaseError> {
        let node = self.select(index).and_then(|path| self.tree.get_mut(&path));
        if let Some(Node::File { here, committed, handle, is_locked }) = node
            && let Some(handle) = handle.take()
        {
            self.kernel.close(handle).await?;
            (*committed, *is_locked) = (Some(here.clone()), false);
        }
        Ok(())
    }

    async fn toggle_lock(&mut self, index: usize) -> Result<(), TestCaseError> {
        let node = self.select(index).and_then(|path| self.tree.get_mut(&path));
        let Some(Node::File { here, committed, handle: Some(handle), is_locked }) = node else { return Ok(()) };
        if *is_locked {
            self.kernel.unlock(*handle).await?;
        } else {
            prop_assert_eq!(self.kernel.try_lock(*handle).await, Ok(true));
        }
        if *is_locked || committed.is_none() {
            *committed = Some(here.clone());
        }
        *is_locked = !*is_locked;
        Ok(())
    }

    /// Removes `path` from the model. Closing its file must not bring it back.
    async fn discard(&mut self, path: &str) -> Result<(), TestCaseError> {
        if let Some(Node::File { handle: Some(handle), .. }) = self.tree.remove(path) {
            self.kernel.close(handle).await?;
        }
        Ok(())
    }

    async fn remove(&mut self, index: usize) -> Result<(), TestCaseError> {
        let Some(path) = self.select(index) else { return Ok(()) };
        match self.tree[&path] {
            Node::File { .. } => self.kernel.unlink(&path).await?,
            Node::Directory if self.below(&path).is_empty() => {
                prop_assert_eq!(self.kernel.rmdir(&path).await, Ok(DirectoryChange::Done));
            }
            Node::Directory => {
                prop_assert_eq!(self.kernel.rmdir(&path).await, Ok(DirectoryChange::NotEmpty));
                return Ok(());
            }
        }
        self.discard(&path).await
    }

    async fn rename(&mut self, index: usize, to: String) -> Result<(), TestCaseError> {
        let Some(from) = self.select(index) else { return Ok(()) };
        let is_directory = |path| self.tree.get(path).map(|node| matches!(node, Node::Directory));
        let is_nested = |outer: &str, inner: &str| format!("{inner}/").starts_with(&format!("{outer}/"));
        let has_other_kind = is_directory(&to).is_some() && is_directory(&to) != is_directory(&from);
        // The kernel refuses these cases itself.
        if !self.has_parent(&to) || is_nested(&from, &to) || is_nested(&to, &from) || has_other_kind {
            return Ok(());
        }
        let inode = self.kernel.stat(&from).await?.inode;
        let renamed = self.kernel.rename(&from, &to).await?;
        if !self.below(&to).is_empty() {
            prop_assert_eq!(renamed, DirectoryChange::NotEmpty);
            return Ok(());
        }
        prop_assert_eq!((renamed, self.kernel.stat(&to).await?.inode), (DirectoryChange::Done, inode));
        self.discard(&to).await?;
        for old in self.below(&from).into_iter().chain([from.clone()]) {
            let mut node = self.tree.remove(&old).unwrap();
            if let Node::File { here, committed, .. } = &mut node
                && old == from
            {
                *committed = Some(here.clone());
            }
            self.tree.insert(old.replacen(&from, &to, 1), node);
        }
        Ok(())
    }

    async fn check(&self) -> Result<(), TestCaseError> {
        let (mut here, mut elsewhere) = (BTreeMap::new(), BTreeMap::new());
        for (path, node) in &self.tree {
            let (written, committed) = match node {
                Node::Directory => (None, Some(None)),
                Node::File { here, committed, .. } => (Some(here.clone()), committed.clone().map(Some)),
            };
            here.insert(path.clone(), written);
            elsewhere.extend(committed.map(|contents| (path.clone(), contents)));
        }
        prop_assert_eq!(self.kernel.walk().await?, here);
        let other = self.kernel.other_mount();
        prop_assert_eq!(other.walk().await?, elsewhere);
        for (path, node) in &self.tree {
            if let Node::File { committed: Some(_), is_locked, .. } = node {
                let handle = other.open(path, WRITE).await?;
                prop_assert_eq!(other.try_lock(handle).await, Ok(!is_locked), "lock of {}", path);
                other.close(handle).await?;
            }
        }
        Ok(())
    }
}

/// With `is_watched`, changes are deferred, and only the final state is checked, because a listing waits for them.
async fn run(steps: Vec<Step>, is_watched: bool) -> Result<(), TestCaseError> {
    let mut run = Run { kernel: TreeKernel::new(), tree: BTreeMap::new() };
    if is_watched {
        run.kernel.watch().await;
    }
    for step in steps {
        run.step(step).await?;
        if !is_watched {
            run.check().await?;
        }
    }
    run.check().await?;
    for index in 0..run.tree.len() {
        run.close(index).await?;
    }
    run.check().await?;
    run.kernel.files.sync_names().await?;
    run.kernel.forget_all();
    prop_assert_eq!((run.kernel.files.inode_count(), run.kernel.store.open_segments()), (0, 0));
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(super::model::cases()))]

    #[test]
    fn trees_match_model(steps in proptest::collection::vec(step(), 1..60), is_watched in any::<bool>()) {
        super::model::runtime().block_on(run(steps, is_watched))?;
    }
}
