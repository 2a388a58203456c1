//! The report of a soak run.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use super::checker::{Verdict, check_history};
use super::clock::Span;
use super::event::{Event, Fault};
use super::finding::Finding;

/// Maximum number of findings printed per kind. The alternate format (`{:#}`) prints all.
const MAX_PRINTED_PER_KIND: usize = 5;
/// A finding lists the faults that ended at most this long before it.
const RECENT_FAULT_WINDOW: Duration = Duration::from_secs(20);

/// The operations, faults and findings of a run.
#[derive(Debug)]
pub struct Report {
    title: String,
    operations: BTreeMap<String, usize>,
    faults: Vec<Fault>,
    verdict: Verdict,
    directory: PathBuf,
}

impl Report {
    /// Checks a history, and combines the result with `findings` from other checks.
    pub(super) fn new(title: String, events: &[Event], findings: Vec<Finding>, directory: PathBuf) -> Self {
        let mut report =
            Self { title, operations: BTreeMap::new(), faults: Vec::new(), verdict: check_history(events), directory };
        for event in events {
            match event {
                Event::Operation { name, .. } => *report.operations.entry(name.clone()).or_default() += 1,
                Event::Fault(fault) => report.faults.push(fault.clone()),
                _ => {}
            }
        }
        report.faults.sort_by_key(|fault| fault.span.start);
        report.verdict.findings.extend(findings);
        report.verdict.findings.sort_by_key(|finding| (finding.kind, finding.span.end));
        report
    }

    /// Returns true if there are no findings.
    pub fn passed(&self) -> bool {
        self.verdict.findings.is_empty()
    }

    fn write_finding(&self, out: &mut fmt::Formatter<'_>, finding: &Finding) -> fmt::Result {
        let Finding { kind, subject, place, span, expected, seen } = finding;
        let is_recent =
            |fault: &&Fault| Span { end: fault.span.end + RECENT_FAULT_WINDOW, ..fault.span }.overlaps(*span);
        let faults: Vec<String> = self.faults.iter().filter(is_recent).map(Fault::to_string).collect();
        let place = place.map_or_default(|place| format!(" on {place}"));
        writeln!(out, "\nFINDING {kind:?}: {subject}{place} at {span}")?;
        writeln!(out, "  expected: {expected}\n  seen:     {seen}\n  faults:   [{}]", faults.join("; "))
    }
}

/// Formats a total followed by the count for each name.
fn counts<Name: fmt::Display>(counts: &BTreeMap<Name, usize>) -> String {
    let parts: Vec<String> = counts.iter().map(|(name, count)| format!("{name} {count}")).collect();
    if parts.is_empty() { "0".to_owned() } else { format!("{} ({})", counts.values().sum::<usize>(), parts.join(", ")) }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Verdict { findings, checked_reads, unchecked_reads, comparisons, files_per_host_loss, permitted_failures } =
            &self.verdict;
        writeln!(out, "{}", self.title)?;
        let (mut faults, mut kinds) = (BTreeMap::new(), BTreeMap::new());
        for fault in &self.faults {
            writeln!(out, "  {fault}")?;
            *faults.entry(fault.kind.name()).or_default() += 1;
        }
        for finding in findings {
            let count = kinds.entry(format!("{:?}", finding.kind)).or_default();
            *count += 1;
            if *count <= MAX_PRINTED_PER_KIND || out.alternate() {
                self.write_finding(out, finding)?;
            }
        }
        writeln!(out, "\noperations: {}\nfaults: {}", counts(&self.operations), counts(&faults))?;
        writeln!(
            out,
            "reads: {checked_reads} checked, {unchecked_reads} exempt because the handle follows a changing file"
        )?;
        writeln!(out, "states compared: {}", counts(comparisons))?;
        writeln!(out, "files at each loss of a host: {files_per_host_loss:?}")?;
        writeln!(out, "call failures permitted by a fault: {}", counts(permitted_failures))?;
        write!(out, "findings: {}", counts(&kinds))?;
        if !self.passed() {
            write!(out, "\nall findings, histories and logs are in {}", self.directory.display())?;
        }
        Ok(())
    }
}
