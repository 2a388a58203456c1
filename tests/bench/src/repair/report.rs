use std::fmt::Write;
use std::io;
use std::path::Path;

use super::RepairResult;
use crate::output;

/// The results of the repair benchmark for all wiped nodes.
#[derive(Debug)]
pub struct RepairReport {
    figures: Vec<RepairResult>,
}

impl RepairReport {
    pub(super) fn new(figures: Vec<RepairResult>) -> Self {
        Self { figures }
    }

    /// Renders the results as a Markdown table.
    #[must_use]
    pub fn markdown(&self) -> String {
        let mut text =
            "Seven nodes with layout 4+2. Three nodes are wiped and restarted, one at a time. Each rebuilt byte \
            needs at least 4 bytes read and 1 byte written.\n\n\
            | node | started after, s | repaired in, s | chunks | MiB | MiB/s | read per byte | written per byte | CPU s/GiB |\n\
             |---|---:|---:|---:|---:|---:|---:|---:|---:|\n"
                .to_owned();
        for row in &self.figures {
            writeln!(
                text,
                "| {} | {:.2} | {:.1} | {} | {:.0} | {:.0} | {:.2} | {:.2} | {:.1} |",
                row.node,
                row.begun_s,
                row.healed_s,
                row.chunks,
                row.rebuilt_mib,
                row.mib_a_second,
                row.read_per_byte,
                row.written_per_byte,
                row.processor_s_per_gib
            )
            .expect("writing to a String cannot fail");
        }
        text
    }

    /// Writes `bench-repair.md` and `bench-repair.json` to `directory`, creating the directory if needed.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        output::write(directory, "bench-repair", &self.markdown(), &serde_json::to_string_pretty(&self.figures)?)
    }
}
