//! Property tests that compare random operations with a model of plain byte vectors.
//!
//! There are two names, each with at most one writer and one reader. After every operation, this mount must read what
//! was written, and other mounts must read exactly the last commit. The mount may crash at any time, even during a
//! commit, and the next mount must then show exactly what other mounts see.

mod file;

use std::ops::Range;
use std::pin::pin;
use std::task::Poll;

use cairn_client::ClientError;
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_assert, prop_assert_eq, prop_oneof, proptest};
use proptest::test_runner::TestCaseError;
use tokio::runtime::Runtime;

use super::kernel::{APPEND, Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::testing::{Call, FakeStore};
use crate::filesystem::{AttributeChange, FileSystemOptions, FsError, SeekTarget};
use file::File;

const NAMES: [&str; 2] = ["a", "b"];
/// The permission bits of a new file.
const NEW_MODE: u32 = 0o644;

#[derive(Debug, Clone)]
enum Step {
    Open { kind: u8 },
    Write { offset: usize, length: usize, seed: u8 },
    Resize { size: usize },
    Punch { offset: usize, length: usize, keeps_size: bool },
    Flush,
    Sync,
    Save { is_refused: bool },
    Close,
    Unlink,
    Rename,
    Copy,
    SetMode { mode: u32 },
    Crash { polls: usize },
    Check,
}

fn offsets() -> impl Strategy<Value = usize> {
    prop_oneof![0..4 * ROW, (0..5_usize).prop_map(|row| row * ROW), (0..9_usize).prop_map(|cell| cell * ROW / 2 + 1)]
}

fn step() -> impl Strategy<Value = (usize, Step)> {
    let write = (offsets(), prop_oneof![1..200_usize, 1..3 * ROW, Just(ROW)], any::<u8>())
        .prop_map(|(offset, length, seed)| Step::Write { offset, length, seed });
    let kind = prop_oneof![
        3 => any::<u8>().prop_map(|kind| Step::Open { kind }),
        8 => write,
        2 => offsets().prop_map(|size| Step::Resize { size }),
        3 => (offsets(), offsets(), any::<bool>())
            .prop_map(|(offset, length, keeps_size)| Step::Punch { offset, length: length.max(1), keeps_size }),
        2 => Just(Step::Flush),
        1 => Just(Step::Sync),
        4 => any::<bool>().prop_map(|is_refused| Step::Save { is_refused }),
        2 => Just(Step::Close),
        1 => Just(Step::Unlink),
        1 => Just(Step::Rename),
        2 => Just(Step::Copy),
        2 => (0..0o1000_u32).prop_map(|mode| Step::SetMode { mode }),
        1 => (0..12_usize).prop_map(|polls| Step::Crash { polls }),
        2 => Just(Step::Check),
    ];
    (0..NAMES.len(), kind)
}

struct Run {
    kernel: Kernel,
    options: FileSystemOptions,
    files: [File; 2],
    /// Whether attribute changes are deferred.
    defers: bool,
}

impl Run {
    async fn step(&mut self, index: usize, step: Step) -> Result<(), TestCaseError> {
        let name = NAMES[index];
        match step {
            Step::Open { kind } => self.open(index, kind).await,
            Step::Write { offset, length, seed } => self.write(index, offset, &pattern(length, seed)).await,
            Step::Resize { size } => self.resize(index, size).await,
            Step::Punch { offset, length, keeps_size } => self.punch(index, offset..offset + length, keeps_size).await,
            Step::Flush | Step::Sync => self.flush(index, matches!(step, Step::Sync)).await,
            Step::Save { is_refused } => {
                if is_refused {
                    self.kernel.store.fail_next(Call::Save, ClientError::NoSpace { why: "a quota".to_owned() });
                }
                self.kernel.files.save_open_files().await;
            }
            Step::Close => self.close(index).await,
            Step::Unlink => {
                let file = &mut self.files[index];
                let expected = if file.here.is_some() { Ok(()) } else { Err(FsError::NotFound) };
                // The kernel always looks a name up before it unlinks it.
                let unlinked = match self.kernel.stat(name).await {
                    Ok(_) => self.kernel.unlink(name).await,
                    Err(error) => Err(error),
                };
                prop_assert_eq!(unlinked, expected);
                let writer = file.writer.take();
                *file = File::default();
                if let Some((handle, _)) = writer {
                    prop_assert_eq!(self.kernel.close(handle).await, Ok(()));
                }
            }
            Step::Rename => self.rename(index).await?,
            Step::Copy => self.copy(index).await,
            Step::SetMode { mode } => self.set_mode(index, mode).await,
            Step::Crash { polls } => return self.crash(index, polls).await,
            Step::Check => {
                for (name, file) in NAMES.iter().zip(&mut self.files).filter(|(_, file)| file.has_only_new_appends()) {
                    prop_assert_eq!(self.kernel.cat(name).await.ok() == file.here, true, "appends to {}", name);
                    file.mark_committed();
                }
            }
        }
        if self.defers && !matches!(step, Step::Check) {
            // Checking would flush the deferred changes.
            return Ok(());
        }
        self.check().await
    }

    async fn open(&mut self, index: usize, kind: u8) {
        let file = &mut self.files[index];
        if file.writer.is_some() {
            return;
        }
        let mode = [WRITE, TRUNCATE, APPEND][usize::from(kind % 3)];
        let handle = self.kernel.open(NAMES[index], mode).await.unwrap();
        file.writer = Some((handle, mode.appends));
        file.commits_if_empty = false;
        match &mut file.here {
            Some(bytes) if mode.truncates => {
                file.is_rewritten = true;
                bytes.clear();
            }
            Some(_) => {}
            none => {
                *none = Some(Vec::new());
                (file.mode, file.is_rewritten) = (NEW_MODE, mode.truncates);
            }
        }
    }

    async fn write(&mut self, index: usize, offset: usize, data: &[u8]) {
        let file = &mut self.files[index];
        let (Some((handle, appends)), Some(bytes)) = (file.writer, &mut file.here) else { return };
        let offset = if appends { bytes.len() } else { offset };
        self.kernel.write(handle, offset as u64, data).await.unwrap();
        let end = offset + data.len();
        bytes.resize(bytes.len().max(end), 0);
        bytes[offset..end].copy_from_slice(data);
        file.is_rewritten |= !appends;
    }

    async fn resize(&mut self, index: usize, size: usize) {
        let file = &mut self.files[index];
        let Some(bytes) = &mut file.here else { return };
        self.kernel.truncate(NAMES[index], size as u64).await.unwrap();
        file.is_rewritten |= size != bytes.len();
        bytes.resize(size, 0);
        file.commits_if_empty = true;
        if file.writer.is_none() {
            file.mark_committed();
        }
    }

    async fn punch(&mut self, index: usize, range: Range<usize>, keeps_size: bool) {
        let file = &mut self.files[index];
        let (Some((handle, _)), Some(bytes)) = (file.writer, &mut file.here) else { return };
        let data = self.kernel.files.seek(handle, range.start as u64, SeekTarget::Data).await.unwrap();
        if !self.kernel.files.punch(handle, range.start as u64..range.end as u64, keeps_size).await.unwrap() {
            return;
        }
        file.is_rewritten |= data.is_some_and(|data| data < range.end as u64);
        if !keeps_size && range.end > bytes.len() {
            bytes.resize(range.end, 0);
            (file.is_rewritten, file.commits_if_empty) = (true, true);
        }
        bytes.iter_mut().take(range.end).skip(range.start).for_each(|byte| *byte = 0);
    }

    /// Checks that the holes of a file contain only zeros, and that `stat` counts no data among them.
    async fn check_holes(&self, name: &str, bytes: &[u8]) -> Result<(), TestCaseError> {
        let (handle, mut position, mut hole_bytes) = (self.kernel.open(name, READ).await.unwrap(), 0, 0);
        let seek = async |offset, target| self.kernel.files.seek(handle, offset, target).await.unwrap();
        while let Some(start) = seek(position, SeekTarget::Hole).await {
            position = seek(start, SeekTarget::Data).await.unwrap_or(bytes.len() as u64);
            let hole = &bytes[usize::try_from(start).unwrap()..usize::try_from(position).unwrap()];
            prop_assert!(hole.iter().all(|byte| *byte == 0), "hole at {} of {}", start, name);
            hole_bytes += position - start;
        }
        self.kernel.close(handle).await.unwrap();
        prop_assert!(self.kernel.stat(name).await.unwrap().hole_bytes <= hole_bytes, "holes of {}", name);
        Ok(())
    }

    async fn flush(&mut self, index: usize, sync: bool) {
        let file = &mut self.files[index];
        let Some((handle, _)) = file.writer else { return };
        if sync {
            self.kernel.files.sync(handle).await.unwrap();
            file.commits_if_empty = true;
        } else {
            self.kernel.flush(handle).await.unwrap();
        }
        if file.flush_commits() {
            file.mark_committed();
        }
    }

    async fn close(&mut self, index: usize) {
        let file = &mut self.files[index];
        let Some((handle, _)) = file.writer.take() else { return };
        self.kernel.close(handle).await.unwrap();
        file.mark_committed();
    }

    async fn set_mode(&mut self, index: usize, mode: u32) {
        let file = &mut self.files[index];
        if file.here.is_none() {
            return;
        }
        let change = AttributeChange { mode: Some(mode), ..AttributeChange::default() };
        self.kernel.change(NAMES[index], change).await.unwrap();
        file.mode = mode;
        file.commits_if_empty = true;
        if !file.is_rewritten && file.committed_data.is_some() {
            file.stored_mode = mode;
        }
    }

    /// Crashes the mount after `polls` steps of a flush. The flush must be applied either completely or not at all.
    async fn crash(&mut self, index: usize, polls: usize) -> Result<(), TestCaseError> {
        prop_assert_eq!(self.kernel.files.sync_names().await, Ok(()));
        let file = &mut self.files[index];
        let Some((handle, _)) = file.writer else { return Ok(()) };
        let mut flush = pin!(self.kernel.files.flush(handle, 0));
        for _ in 0..polls {
            let polled = std::future::poll_fn(|context| Poll::Ready(flush.as_mut().poll(context))).await;
            if let Poll::Ready(flushed) = polled {
                prop_assert_eq!(flushed, Ok(()));
                break;
            }
            tokio::task::yield_now().await;
        }
        let stored = self.kernel.store.attributes(NAMES[index]).map(|attributes| attributes.mode);
        if file.flush_commits() && self.kernel.committed_data(NAMES[index]) == file.here && stored == Some(file.mode) {
            file.mark_committed();
        }
        Ok(())
    }

    /// Starts a new mount after a crash.
    async fn restart(&mut self) -> Result<(), TestCaseError> {
        self.kernel = Kernel::on(self.kernel.store.clone(), self.options.clone());
        if self.defers {
            self.kernel.defer_names().await;
        }
        prop_assert_eq!(self.kernel.store.open_segments(), 0, "a crashed mount must leave no open segment");
        self.files = self.files.each_ref().map(File::after_crash);
        self.check().await
    }

    /// Copies one file over the start of the other file, if that is open for writing.
    async fn copy(&mut self, index: usize) {
        let to = 1 - index;
        let (Some(bytes), Some((handle, false))) = (self.files[index].here.clone(), self.files[to].writer) else {
            return;
        };
        let source = self.kernel.open(NAMES[index], READ).await.unwrap();
        self.kernel.copy(source, handle).await.unwrap();
        self.kernel.close(source).await.unwrap();
        if self.files[index].has_only_new_appends() {
            self.files[index].mark_committed();
        }
        let Some(target) = &mut self.files[to].here else { return };
        target.resize(target.len().max(bytes.len()), 0);
        target[..bytes.len()].copy_from_slice(&bytes);
        self.files[to].is_rewritten |= !bytes.is_empty();
    }

    async fn rename(&mut self, index: usize) -> Result<(), TestCaseError> {
        let (from, to) = (index, 1 - index);
        let renamed = match self.kernel.stat(NAMES[from]).await {
            Ok(_) => self.kernel.rename(NAMES[from], NAMES[to]).await,
            Err(error) => Err(error),
        };
        if self.files[from].here.is_none() {
            prop_assert_eq!(renamed, Err(FsError::NotFound));
            return Ok(());
        }
        prop_assert_eq!(renamed, Ok(()));
        let mut moved = std::mem::take(&mut self.files[from]);
        let replaced = std::mem::take(&mut self.files[to]);
        moved.mark_committed();
        self.files[to] = moved;
        if let Some((handle, _)) = replaced.writer {
            prop_assert_eq!(self.kernel.close(handle).await, Ok(()));
        }
        Ok(())
    }

    async fn check(&self) -> Result<(), TestCaseError> {
        prop_assert_eq!(self.kernel.files.sync_names().await, Ok(()));
        for (name, file) in NAMES.iter().zip(&self.files) {
            // A read would commit appends, which the next steps are to find uncommitted.
            let read = match file.here.as_ref().filter(|_| file.has_only_new_appends()) {
                Some(bytes) => {
                    prop_assert_eq!(self.kernel.stat(name).await.unwrap().size_bytes, bytes.len() as u64);
                    Ok(bytes.clone())
                }
                None => self.kernel.cat(name).await,
            };
            let here = match read {
                Ok(bytes) => Some(bytes),
                Err(FsError::NotFound) => None,
                Err(error) => return Err(TestCaseError::fail(format!("cat {name}: {error}"))),
            };
            prop_assert_eq!(
                here.as_deref().map(<[u8]>::len),
                file.here.as_deref().map(<[u8]>::len),
                "length of {}",
                name
            );
            prop_assert_eq!(here == file.here, true, "bytes of {} here", name);
            prop_assert_eq!(
                self.kernel.committed_data(name) == file.committed_data,
                true,
                "bytes of {} elsewhere",
                name
            );
            if let Some(bytes) = &here {
                self.check_holes(name, bytes).await?;
            }
            let mode = self.kernel.stat(name).await.ok().map(|shown| shown.attributes.mode);
            prop_assert_eq!(mode, file.here.as_ref().map(|_| file.mode), "mode of {} here", name);
            let stored = self.kernel.store.attributes(name).map(|attributes| attributes.mode);
            let expected = file.committed_data.as_ref().map(|_| file.stored_mode);
            prop_assert_eq!(stored, expected, "mode of {} elsewhere", name);
        }
        Ok(())
    }
}

/// Returns the number of test cases: 100, or 10,000 if `CAIRN_FULL=1` is set.
pub(super) fn cases() -> u32 {
    if std::env::var_os("CAIRN_FULL").is_some_and(|value| value == "1") { 10_000 } else { 100 }
}

/// Creates the runtime that stands in for a mount's process.
pub(super) fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap()
}

fn run(steps: Vec<(usize, Step)>, row_memory_bytes: usize, defers: bool) -> Result<(), TestCaseError> {
    let layout = cairn_codec::Layout::new(2, 1, super::kernel::CELL_BYTES, 1 << 20).unwrap();
    let options = FileSystemOptions { row_memory_bytes, ..FileSystemOptions::default() };
    let mut process = runtime();
    let kernel = process.block_on(async { Kernel::on(FakeStore::new(layout), options.clone()) });
    let mut run = Run { kernel, options, files: Default::default(), defers };
    if defers {
        process.block_on(run.kernel.defer_names());
    }
    for (index, step) in steps {
        let crashes = matches!(step, Step::Crash { .. });
        process.block_on(run.step(index, step))?;
        if crashes {
            // Dropping the runtime stops the mount's tasks, like killing its process.
            drop(process);
            process = runtime();
            process.block_on(run.restart())?;
        }
    }
    process.block_on(async {
        for index in 0..NAMES.len() {
            run.close(index).await;
        }
        run.check().await?;
        prop_assert_eq!(run.kernel.store.open_segments(), 0, "every segment must be sealed or aborted");
        prop_assert_eq!(run.kernel.files.inode_count(), 0, "every lookup count must have returned to zero");
        Ok(())
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    #[test]
    fn files_match_model(steps in proptest::collection::vec(step(), 1..40)) {
        run(steps, 1 << 20, false)?;
    }

    #[test]
    fn files_match_model_with_memory_for_one_row(steps in proptest::collection::vec(step(), 1..40)) {
        run(steps, ROW, false)?;
    }

    #[test]
    fn files_match_model_with_deferred_changes(steps in proptest::collection::vec(step(), 1..40)) {
        run(steps, 1 << 20, true)?;
    }

    #[test]
    fn random_reads_match_model(
        writes in proptest::collection::vec((offsets(), 1..2 * ROW, any::<u8>()), 1..8),
        reads in proptest::collection::vec((offsets(), 1..2 * ROW), 1..8),
    ) {
        runtime().block_on(async {
            let kernel = Kernel::new();
            let handle = kernel.open("f", WRITE).await.unwrap();
            let mut model: Vec<u8> = Vec::new();
            for (offset, length, seed) in writes {
                let data = pattern(length, seed);
                kernel.write(handle, offset as u64, &data).await.unwrap();
                model.resize(model.len().max(offset + length), 0);
                model[offset..offset + length].copy_from_slice(&data);
            }
            for (offset, length) in &reads {
                let expected = &model[(*offset).min(model.len())..(offset + length).min(model.len())];
                let read = kernel.files.read(handle, *offset as u64, *length).await.unwrap();
                prop_assert_eq!(&read[..] == expected, true);
            }
            kernel.close(handle).await.unwrap();
            let reader = kernel.open("f", READ).await.unwrap();
            for (offset, length) in &reads {
                let expected = &model[(*offset).min(model.len())..(offset + length).min(model.len())];
                let read = kernel.files.read(reader, *offset as u64, *length).await.unwrap();
                prop_assert_eq!(&read[..] == expected, true);
            }
            Ok(())
        })?;
    }
}
