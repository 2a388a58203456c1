//! Turns the facts that are missing or out of date into problems, so that none counts as good.

use std::collections::BTreeMap;

use cairn_proto::wire::{Fact, GetStatusResponse, UnknownFact};
use cairn_report::escape;
use serde::Serialize;

use super::checks::problem_with_names;
use super::problem::{Problem, ProblemKind};

/// An entry of the field `unknown_facts` of `cairn status --json`.
#[derive(Debug, Serialize)]
pub struct UnknownFactLine {
    fact: &'static str,
    /// The name of the host or daemon.
    of: String,
    /// Always false, because every supported release reports every fact.
    earlier_release: bool,
}

impl UnknownFactLine {
    pub(crate) fn all(status: &GetStatusResponse) -> Vec<Self> {
        let line = |unknown: &UnknownFact| Self {
            fact: describe(unknown.fact()).0,
            of: unknown.of.clone(),
            earlier_release: false,
        };
        unknown_facts(status).map(line).collect()
    }
}

/// Returns a fact's stable name in JSON, its description, and the next step if it stays unknown.
fn describe(fact: Fact) -> (&'static str, &'static str, &'static str) {
    match fact {
        Fact::Links => ("links", "links of the hosts", "check their firewalls and name resolution"),
        Fact::MasterReport => (
            "master_report",
            "free space, damage and release of the masters",
            "check their disks, and their links to the elected master",
        ),
        Fact::Clock => ("clock", "clocks of the masters", "check their links to the elected master"),
        Fact::ServerReport => {
            ("server_report", "faults and metadata backups of the hosts", "restart cairn server on those hosts")
        }
        Fact::Encryption => ("encryption", "encryption of the daemons", "their logs have the cause"),
        Fact::SleepingDisk => ("sleeping_disk", "state of the disks that are waking", "check those disks"),
        Fact::Unspecified => ("other", "facts of", "run cairn status with the masters' release"),
    }
}

fn unknown_facts(status: &GetStatusResponse) -> impl Iterator<Item = &UnknownFact> {
    status.evidence.iter().flat_map(|evidence| &evidence.unknown)
}

/// Returns one problem for each fact.
pub(super) fn problems(status: &GetStatusResponse) -> Vec<Problem> {
    let mut groups = BTreeMap::<_, Vec<String>>::new();
    for unknown in unknown_facts(status) {
        let name = escape(&unknown.of, &[]).into_owned();
        groups.entry(unknown.fact()).or_default().push(name);
    }
    let problem = |(fact, names): (Fact, Vec<String>)| {
        let (_, subject, next_step) = describe(fact);
        let advice = format!("wait before you stop a host; if this lasts, {next_step}");
        problem_with_names(
            ProblemKind::FactsUnknown,
            names.iter().map(String::as_str),
            &format!("unknown {subject}"),
            &advice,
        )
    };
    groups.into_iter().filter_map(problem).collect()
}
