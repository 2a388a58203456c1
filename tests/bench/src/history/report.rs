use std::io;
use std::path::Path;

use serde::Serialize;

use super::FEW_KEYS;
use super::listings::ListingResult;
use super::rates::RateResult;
use crate::output;
use crate::spread::Spread;

/// The results of the history benchmark.
#[derive(Debug, Serialize)]
pub struct HistoryReport {
    pub(super) keys: u32,
    pub(super) few_keys_snapshot_ms: Spread,
    pub(super) many_keys_snapshot_ms: Spread,
    pub(super) listings: Vec<ListingResult>,
    pub(super) rates: [RateResult; 2],
}

impl HistoryReport {
    /// Renders the results as a Markdown table.
    #[must_use]
    pub fn markdown(&self) -> String {
        let mut text = "Empty files on a dev cluster with three masters: medians, with the range in parentheses.\n\n\
            | measurement | baseline | result | ratio | target |\n|---|---:|---:|---:|---|\n"
            .to_owned();
        let name = format!("snapshot of {FEW_KEYS} and of {} keys, ms", self.keys);
        text += &row(&name, [self.few_keys_snapshot_ms, self.many_keys_snapshot_ms], 2, "about 1");
        for ListingResult { changes, listed_keys, live_ms, past_ms } in &self.listings {
            let name = format!("listing of {listed_keys} keys live and at a past time ({changes}), ms");
            text += &row(&name, [*live_ms, *past_ms], 2, "at most 3");
        }
        for RateResult { operation, history_off, history_on } in &self.rates {
            let name = format!("{operation}/s with the history off and on");
            text += &row(&name, [*history_off, *history_on], 0, "at least 0.85");
        }
        text
    }

    /// Writes `bench-history.md` and `bench-history.json` to `directory`, creating the directory if needed.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        output::write(directory, "bench-history", &self.markdown(), &serde_json::to_string_pretty(self)?)
    }
}

fn row(name: &str, figures: [Spread; 2], decimals: usize, target: &str) -> String {
    let ratio = figures[1].median / figures[0].median;
    let [baseline, result] = figures
        .map(|Spread { median, low, high }| format!("{median:.decimals$} ({low:.decimals$} to {high:.decimals$})"));
    format!("| {name} | {baseline} | {result} | {ratio:.2} | {target} |\n")
}
