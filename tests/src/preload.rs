//! A library for `LD_PRELOAD` that a test controls through symbolic links, its *marks*.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::binary::profile_directory;
use crate::command_output::CommandOutput;

const COMPILE_DEADLINE: Duration = Duration::from_mins(2);

#[derive(Debug)]
pub(crate) struct Preload(TempDir);

impl Preload {
    /// Compiles the C `source`, in which the macro `MARKS` is the directory of the marks.
    pub(crate) fn compile(source: &str, options: &[String]) -> Self {
        // The directory of the clusters may be mounted with `noexec`.
        let directory = tempfile::Builder::new().prefix("preload-").tempdir_in(profile_directory());
        let preload = Self(directory.expect("failed to create a directory"));
        let path = preload.0.path().join("preload.c");
        fs::write(&path, source).expect("failed to write to the test directory");
        let mut command = Command::new("cc");
        command.arg(format!("-DMARKS=\"{}\"", preload.0.path().display())).args(options);
        command.args(["-shared", "-fPIC", "-o"]).arg(preload.library()).arg(path).arg("-ldl");
        CommandOutput::run(&mut command, COMPILE_DEADLINE).expect_success();
        preload
    }

    pub(crate) fn library(&self) -> PathBuf {
        self.0.path().join("preload.so")
    }

    /// Sets a mark atomically.
    pub(crate) fn mark(&self, name: &str, value: &str) {
        let new = self.0.path().join("new");
        symlink(value, &new).and_then(|()| fs::rename(&new, self.0.path().join(name))).expect("failed to set a mark");
    }
}
