use std::fmt::Write;
use std::io;
use std::path::Path;

use super::HeartbeatsResult;
use crate::output;

/// The results of the heartbeat benchmark for all node counts.
#[derive(Debug)]
pub struct HeartbeatsReport {
    figures: Vec<HeartbeatsResult>,
}

impl HeartbeatsReport {
    pub(super) fn new(figures: Vec<HeartbeatsResult>) -> Self {
        Self { figures }
    }

    /// Renders the results as a Markdown table.
    #[must_use]
    pub fn markdown(&self) -> String {
        let mut text = "One master, with simulated nodes in another process that respond over TCP and store no data.\n\n\
            | nodes | time to join, s | heartbeats/s | CPU per heartbeat, us | CPU, % | bytes per heartbeat | memory per node, KiB |\n\
             |---:|---:|---:|---:|---:|---:|---:|\n"
            .to_owned();
        for row in &self.figures {
            writeln!(
                text,
                "| {} | {:.1} | {:.0} | {:.0} | {:.1} | {:.0} | {:.0} |",
                row.nodes,
                row.joined_s,
                row.beats_a_second,
                row.processor_us_a_beat,
                row.processor_percent,
                row.bytes_a_beat,
                row.kib_a_node
            )
            .expect("writing to a String cannot fail");
        }
        text
    }

    /// Writes `bench-heartbeats.md` and `bench-heartbeats.json` to `directory`, creating the directory if needed.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        output::write(directory, "bench-heartbeats", &self.markdown(), &serde_json::to_string_pretty(&self.figures)?)
    }
}
