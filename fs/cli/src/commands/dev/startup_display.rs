use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use super::daemon::Daemon;
use super::observer::ServiceState;
use crate::output::console;

/// Tick interval of the spinner for daemons that are still starting.
const SPINNER_TICK: Duration = Duration::from_millis(100);

/// The startup progress display, with one row per daemon. On a terminal, rows update in place; otherwise a line is
/// printed when a daemon becomes ready.
pub(crate) struct StartupDisplay {
    bars: MultiProgress,
    rows: BTreeMap<String, Row>,
}

struct Row {
    bar: ProgressBar,
    address: String,
    is_finished: bool,
}

impl StartupDisplay {
    pub(crate) fn new<'a>(daemons: impl IntoIterator<Item = &'a Daemon>) -> Self {
        let bars = MultiProgress::new();
        let style = ProgressStyle::with_template(" {prefix:10} {spinner} {msg}").expect("the template is a constant");
        let row = |daemon: &Daemon| {
            let bar = bars.add(ProgressBar::new_spinner().with_style(style.clone()).with_prefix(daemon.name.clone()));
            bar.set_message("starting");
            if console::can_draw_progress() {
                bar.enable_steady_tick(SPINNER_TICK);
            }
            (daemon.name.clone(), Row { bar, address: daemon.address.clone(), is_finished: false })
        };
        let rows = daemons.into_iter().map(row).collect();
        Self { bars, rows }
    }

    /// Shows the daemon's state with an optional remark such as "elected", and marks its startup as finished.
    pub(crate) fn mark_finished(&mut self, daemon: &Daemon, service_state: ServiceState, remark: &str) {
        let Some(row) = self.rows.get_mut(&daemon.name) else { return };
        if row.is_finished {
            return;
        }
        row.is_finished = true;
        let text = status_text(service_state, &row.address, remark);
        if console::can_draw_progress() {
            row.bar.set_style(ProgressStyle::with_template(" {prefix:10} {msg}").expect("the template is a constant"));
            row.bar.finish_with_message(text);
        } else {
            console::message(format_args!(" {:10} {text}", daemon.name));
        }
    }

    /// Returns true if the daemon is displayed and still starting.
    pub(crate) fn is_waiting_for(&self, daemon: &Daemon) -> bool {
        self.rows.get(&daemon.name).is_some_and(|row| !row.is_finished)
    }

    /// Returns the names of the daemons that are still starting.
    pub(crate) fn waiting(&self) -> Vec<&str> {
        self.rows.iter().filter(|(_, row)| !row.is_finished).map(|(name, _)| name.as_str()).collect()
    }

    /// Clears the rows of daemons that are still starting, so that they do not overwrite later output.
    pub(crate) fn close(self) {
        for row in self.rows.values().filter(|row| !row.is_finished) {
            row.bar.finish_and_clear();
        }
        drop(self.bars);
    }
}

fn status_text(service_state: ServiceState, address: &str, remark: &str) -> String {
    let text = format!("{}  {address}", service_state.name());
    if remark.is_empty() { text } else { format!("{text} ({remark})") }
}

#[cfg(test)]
mod tests {
    use super::{StartupDisplay, status_text};
    use crate::commands::dev::daemon::daemons;
    use crate::commands::dev::directory::ClusterDirectory;
    use crate::commands::dev::observer::ServiceState;
    use crate::commands::dev::settings::RequestedSettings;
    use std::path::Path;

    #[test]
    fn display_tracks_starting_daemons() {
        let request = RequestedSettings { masters: Some(1), ..RequestedSettings::default() };
        let all = daemons(&ClusterDirectory::at(Path::new("/d")).unwrap(), &request.create(7000).unwrap());
        let mut display = StartupDisplay::new(&all[..3]);
        display.mark_finished(&all[1], ServiceState::Ready, "");
        display.mark_finished(&all[6], ServiceState::Ready, "not displayed");
        assert_eq!(display.waiting(), ["master-1", "node-2"]);
        assert!(
            display.is_waiting_for(&all[0]) && !display.is_waiting_for(&all[1]) && !display.is_waiting_for(&all[6])
        );
        display.close();
    }

    #[test]
    fn remark_follows_the_address() {
        let text = |service_state, remark| status_text(service_state, "127.0.0.1:7001", remark);
        assert_eq!(text(ServiceState::Ready, "elected"), "ready  127.0.0.1:7001 (elected)");
        assert_eq!(text(ServiceState::Draining, ""), "draining  127.0.0.1:7001");
    }
}
