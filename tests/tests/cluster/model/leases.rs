//! Makes the mount take a lease, so that the next step has to recall it.

use std::time::Duration;

use cairn_tests::{http, wait};

use super::subject::{DEADLINE, Subject};

/// A mount that has been slow to release a lease gets none for a minute, so later steps do not insist.
const LATER_WAIT: Duration = Duration::from_secs(2);

/// Looks up a missing name until the mount has a lease on all of its keys.
pub(super) fn take(subject: &Subject, must_succeed: bool) {
    let daemons = subject.cluster.daemons();
    let address = &daemons.iter().find(|daemon| daemon.name == "mount").expect("the cluster has a mount").http;
    let leased_lookups = || http::metric(address, "cairn_mount_leased_lookups_total");
    let is_leased = || {
        let before = leased_lookups();
        assert!((0..4).all(|_| !subject.path("missing").exists()));
        (leased_lookups() > before).then_some(())
    };
    let leased = wait::within(if must_succeed { DEADLINE } else { LATER_WAIT }, is_leased);
    assert!(leased.is_some() || !must_succeed, "inconclusive: the mount gets no lease");
}
