//! An operator who knows only what Cairn prints.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use cairn_tests::{CommandOutput, wait};
use serde_json::Value;

use super::message::Advice;

/// Time limit for one step on a busy machine.
pub(super) const DEADLINE: Duration = Duration::from_mins(2);

/// An operator at a shell, with the files that the cluster must keep.
pub(crate) struct Operator<'a> {
    shell: Box<dyn Fn(&str) -> CommandOutput + 'a>,
    files: RefCell<BTreeMap<String, Vec<u8>>>,
}

impl<'a> Operator<'a> {
    /// `shell` must run a Bash script with `set -e`, in which `cairn` reaches the cluster.
    pub(crate) fn new(shell: impl Fn(&str) -> CommandOutput + 'a) -> Self {
        Self { shell: Box::new(shell), files: RefCell::default() }
    }

    /// Returns an operator whose `cairn` is that command, with its environment and working directory.
    pub(crate) fn local(cairn: Command) -> Self {
        Self::new(move |script| {
            let script = format!("set -e; program=(\"$@\"); cairn() {{ \"${{program[@]}}\" \"$@\"; }}\n{script}");
            let mut shell = Command::new("bash");
            shell.args(["-c", &script, "bash"]).arg(cairn.get_program()).args(cairn.get_args());
            shell.envs(cairn.get_envs().filter_map(|(name, value)| Some((name, value?))));
            CommandOutput::run(shell.current_dir(cairn.get_current_dir().unwrap()), DEADLINE)
        })
    }

    /// Waits until the cluster accepts writes, and stores an inline file, one of one cell and one of several rows.
    #[track_caller]
    pub(crate) fn store_files(&self) {
        self.run_until_success("cairn ready");
        for (key, bytes) in [("inline", 12), ("small", 20_000), ("large", 700_000)] {
            self.store(key, bytes, "");
        }
    }

    /// Stores random bytes, with further `options` of `cairn put`.
    #[track_caller]
    pub(crate) fn store(&self, key: &str, bytes: usize, options: &str) {
        let put = format!("f=$(mktemp); head -c {bytes} /dev/urandom >$f; cairn put {options} $f {key} >&2; cat $f");
        self.expect_file(key, (self.shell)(&format!("{put}; rm $f")).expect_success().stdout);
    }

    /// Adds a file that the test has stored to those that the cluster must keep.
    pub(crate) fn expect_file(&self, key: &str, contents: Vec<u8>) {
        self.files.borrow_mut().insert(key.to_owned(), contents);
    }

    /// Waits until the status has a problem of this `kind`.
    #[track_caller]
    pub(crate) fn wait_for(&self, kind: &str) -> Advice {
        self.wait_for_text(kind, "")
    }

    /// Like [`Self::wait_for`], for a kind that has several messages.
    #[track_caller]
    pub(crate) fn wait_for_text(&self, kind: &str, text: &str) -> Advice {
        let find = |status: &Value| Advice::of(status, kind).filter(|advice| advice.0.contains(text));
        let advice = self.wait_for_status(&format!("{kind} {text}"), find);
        println!("{kind}: {}", advice.0);
        advice
    }

    /// Runs the [command](Advice::command) of `advice` that begins with `start`. Returns its output.
    #[track_caller]
    pub(crate) fn follow(&self, advice: &Advice, start: &str, values: &[(&str, &str)]) -> Advice {
        self.run(&advice.command(start, values))
    }

    /// Runs a script that must succeed. Returns its output.
    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> Advice {
        let output = (self.shell)(script).expect_success();
        let printed = output.text() + &output.stderr;
        println!("$ {script}\n{printed}");
        Advice(printed)
    }

    /// Repeats a script until it succeeds, for a step that the advice tells the operator to wait for.
    #[track_caller]
    pub(crate) fn run_until_success(&self, script: &str) {
        let mut last = None;
        let succeeded = wait::within(DEADLINE, || last.insert((self.shell)(script)).succeeded().then_some(()));
        assert!(succeeded.is_some(), "{}\n{}", last.unwrap(), (self.shell)("cairn status"));
    }

    /// Waits until the cluster is healthy, and compares every file.
    #[track_caller]
    pub(crate) fn assert_healthy(&self) {
        self.wait_for_status("healthy", |status| (status["health"]["level"] == "healthy").then_some(()));
        let files = self.files.borrow();
        assert!(!files.is_empty(), "the test has stored no file");
        for (key, contents) in &*files {
            assert!((self.shell)(&format!("cairn cat {key}")).expect_success().stdout == *contents, "{key} differs");
        }
    }

    #[track_caller]
    fn wait_for_status<T>(&self, what: &str, find: impl Fn(&Value) -> Option<T>) -> T {
        let found = wait::within(DEADLINE, || {
            find(&Some((self.shell)("cairn status --json")).filter(CommandOutput::succeeded)?.json())
        });
        let Some(found) = found else { panic!("the status does not show {what}: {}", (self.shell)("cairn status")) };
        found
    }
}
