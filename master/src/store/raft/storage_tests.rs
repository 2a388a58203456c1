//! Runs openraft's storage test suite against [`LogStore`] and [`StateMachine`].

use std::sync::Arc;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use tempfile::TempDir;

use super::super::LogWriting;
use super::{LogStore, StateMachine, Types};
use crate::store::state::state_store::StateStore;

struct Builder {
    writing: LogWriting,
}

impl StoreBuilder<Types, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        for name in ["log", "state", "snapshots"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        let log = LogStore::open(&dir.path().join("log"), true, self.writing).unwrap();
        let state = Arc::new(StateStore::open(&dir.path().join("state"), true).unwrap());
        let machine = StateMachine::new(state, dir.path().join("snapshots")).unwrap();
        Ok((dir, log, machine))
    }
}

fn test_all(writing: LogWriting) {
    Types::run(async { Suite::test_all(Builder { writing }).await }).unwrap();
}

#[test]
fn storage_suite_passes_with_writer_thread() {
    test_all(LogWriting::Thread);
}

#[test]
#[ignore = "extends storage_suite_passes_with_writer_thread"]
fn storage_suite_passes_with_inline_writes() {
    test_all(LogWriting::Inline);
}
