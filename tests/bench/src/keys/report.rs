use std::fmt::Write;
use std::io;
use std::path::Path;

use super::{KeysResult, RequestResults};
use crate::output;

/// The results of the key-count benchmark for all key counts.
#[derive(Debug)]
pub struct KeysReport {
    figures: Vec<KeysResult>,
}

impl KeysReport {
    pub(super) fn new(figures: Vec<KeysResult>) -> Self {
        Self { figures }
    }

    /// Renders the results as a Markdown table.
    #[must_use]
    pub fn markdown(&self) -> String {
        let mut text = "Empty files on a dev cluster with three masters, created by four clients with 64 requests in \
            flight each. Each listing uses a new mount; `again` repeats it on the same mount.\n\n\
            | keys | creates/s | ls -U \\| wc -l, s | again, s | ls -l, s | again, s | mount, MiB | master, MiB | \
            commits/s | lookups/s | first page, ms |\n\
             |---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|\n"
            .to_owned();
        for row in &self.figures {
            let [attributes, attributes_again] = [row.attributes_s, row.attributes_again_s]
                .map(|took| took.map_or_else(|| "-".to_owned(), |seconds| format!("{seconds:.2}")));
            let requests = row.requests.map_or_else(
                || "- | - | -".to_owned(),
                |requests| {
                    let RequestResults { commits_a_second, look_ups_a_second, first_page_ms } = requests;
                    let [commits, lookups] = [commits_a_second.median, look_ups_a_second.median];
                    format!("{commits:.0} | {lookups:.0} | {:.2}", first_page_ms.median)
                },
            );
            writeln!(
                text,
                "| {} | {:.0} | {:.2} | {:.2} | {attributes} | {attributes_again} | {} | {} | {requests} |",
                row.keys,
                row.made_a_second,
                row.first_listing_s,
                row.second_listing_s,
                row.mount_peak_mib,
                row.master_peak_mib
            )
            .expect("writing to a String cannot fail");
        }
        text
    }

    /// Writes `bench-keys.md` and `bench-keys.json` to `directory`, creating the directory if needed.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        output::write(directory, "bench-keys", &self.markdown(), &serde_json::to_string_pretty(&self.figures)?)
    }
}
