//! Generates the manual's table of health problems. The test fails if the page differs, and with `CAIRN_REWRITE=1`
//! rewrites it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::{env, fs};

use crate::verdict::{ProblemKind, Requirement};

/// Path of the page from the crate's directory, in which tests run.
const PAGE: &str = "../docs/reference/metrics.md";
const START: &str = "<!-- Generated: CAIRN_REWRITE=1 make test TESTS=manual_lists -->\n\n";
const END: &str = "\n<!-- End -->\n";

fn failing_commands(blocked: Option<Requirement>) -> &'static str {
    match blocked {
        Some(Requirement::Writes) => "every `cairn ready`",
        Some(Requirement::OpenFilesRestored) => "`ready --wait`, `ready --redundant`",
        Some(Requirement::FullRedundancy | Requirement::DiskTolerance) => "`ready --redundant`",
        None => "no command",
    }
}

/// Returns a table with one row for each level and blocked requirement, the most severe first.
fn table() -> String {
    let mut groups = BTreeMap::<_, Vec<String>>::new();
    for kind in ProblemKind::ALL {
        let group = (Reverse(kind.level()), kind.blocks().is_none(), kind.blocks());
        groups.entry(group).or_default().push(format!("`{}`", kind.name()));
    }
    let mut lines = vec!["| level | fails | problems |\n|---|---|---|\n".to_owned()];
    for ((Reverse(level), _, blocked), mut names) in groups {
        names.sort();
        lines.push(format!("| {} | {} | {} |\n", level.name(), failing_commands(blocked), names.join(", ")));
    }
    lines.concat()
}

#[test]
fn manual_lists_the_health_problems() {
    let page = fs::read_to_string(PAGE).unwrap();
    let (before, rest) = page.split_once(START).unwrap();
    let (listed, after) = rest.split_once(END).unwrap();
    if env::var_os("CAIRN_REWRITE").is_some() {
        fs::write(PAGE, [before, START, &table(), END, after].concat()).unwrap();
    } else {
        assert_eq!(listed, table(), "the table is outdated; run CAIRN_REWRITE=1 make test TESTS=manual_lists");
    }
}
