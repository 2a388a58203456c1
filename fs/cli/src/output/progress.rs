use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::time::Instant;

use super::console;

/// Delay before the progress bar appears, so that short operations show none.
const SHOW_DELAY: Duration = Duration::from_secs(1);

/// A progress bar with the transfer rate and remaining time. It appears only on a terminal, after [`SHOW_DELAY`].
pub(crate) struct Progress {
    bar: ProgressBar,
    started: Instant,
    may_show: bool,
    /// Whether this is a handle to the bar of a larger operation.
    is_part: bool,
}

impl Progress {
    /// Creates a progress bar for `total` bytes. `total` is `None` if the size is unknown, as for standard input.
    pub(crate) fn new(subject: &str, total: Option<u64>) -> Self {
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::hidden()).with_style(style(total.is_some()));
        bar.set_message(console::name_in_message(subject).into_owned());
        Self { bar, started: Instant::now(), may_show: console::can_draw_progress(), is_part: false }
    }

    /// Creates a counter for an unknown number of items.
    pub(crate) fn counter(subject: &str) -> Self {
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
        let style = ProgressStyle::with_template("{pos} {msg}").expect("the template is a constant");
        let bar = bar.with_style(style).with_message(subject.to_owned());
        Self { bar, started: Instant::now(), may_show: console::can_draw_progress(), is_part: false }
    }

    /// Creates a line that shows only its subject.
    pub(crate) fn text() -> Self {
        let line = Self::counter("");
        line.bar.set_style(ProgressStyle::with_template("{msg}").expect("the template is a constant"));
        line
    }

    /// Returns a handle through which one of several concurrent transfers advances this bar.
    pub(crate) fn part(&self) -> Self {
        Self { bar: self.bar.clone(), started: self.started, may_show: self.may_show, is_part: true }
    }

    /// Replaces the text before the bar.
    pub(crate) fn set_subject(&mut self, subject: String) {
        self.bar.set_message(subject);
        self.show_after_delay();
    }

    /// Sets the number of completed bytes or items.
    pub(crate) fn set(&mut self, done: u64) {
        self.bar.set_position(done);
        self.show_after_delay();
    }

    /// Hides the bar while `print` writes to the terminal.
    pub(crate) fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }

    /// Adds `bytes` to the completed amount.
    pub(crate) fn advance(&mut self, bytes: usize) {
        self.bar.inc(bytes as u64);
        self.show_after_delay();
    }

    /// Advances the bar over bytes that need no transfer.
    pub(crate) fn skip(&mut self, bytes: u64) {
        self.bar.inc(bytes);
    }

    fn show_after_delay(&mut self) {
        if self.may_show && self.started.elapsed() > SHOW_DELAY {
            self.may_show = false;
            // Another part may already show the bar, and a new target would leave its line behind.
            if self.bar.is_hidden() {
                self.bar.set_draw_target(ProgressDrawTarget::stderr());
            }
        }
    }

    /// Resets the progress to zero. A part leaves the bar as it is, so that bytes count again when they are resent.
    pub(crate) fn restart(&mut self) {
        if !self.is_part {
            self.bar.reset();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if !self.is_part {
            self.bar.finish_and_clear();
        }
    }
}

fn style(end_is_known: bool) -> ProgressStyle {
    let template = if end_is_known {
        "{msg} {bytes}/{total_bytes} [{wide_bar}] {binary_bytes_per_sec} ETA {eta}"
    } else {
        "{msg} {bytes} {binary_bytes_per_sec}"
    };
    ProgressStyle::with_template(template).expect("the template is a constant")
}
