//! Checks that the history still has the exact state of the keys that a command reads.

use std::time::Duration;

use cairn_client::{Client, KeyView, Point, Scope};
use cairn_proto::records::literal_start;
use cairn_proto::wire::GapCause;
use cairn_report::{Failure, Reporter, plural};

/// Maximum number of keys that a message names.
const NAMED_KEYS_LIMIT: usize = 5;

/// The treatment of keys whose state at a point is no longer known. Such a key has an earlier state, or is missing.
///
/// Versions may be thinned out at any time, so check a view after reading or holding it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exactness {
    /// The check fails with [`Failure::Inexact`].
    Required,
    /// The user has accepted such keys, so the check only names them.
    Waived,
}

impl Exactness {
    pub const fn waived_if(is_waived: bool) -> Self {
        if is_waived { Self::Waived } else { Self::Required }
    }

    /// Checks the keys in `scope`, and returns whether all are exact.
    pub async fn check(self, view: &KeyView, scope: Scope<'_>, reporter: &dyn Reporter) -> Result<bool, Failure> {
        self.check_selected(view, scope, &|_| true, reporter).await
    }

    /// Like [`Self::check`], for only the keys that `selects` accepts.
    pub async fn check_selected(
        self,
        view: &KeyView,
        scope: Scope<'_>,
        selects: &(dyn Fn(&str) -> bool + Sync),
        reporter: &dyn Reporter,
    ) -> Result<bool, Failure> {
        let (mut count, mut named, mut after) = (0, Vec::new(), String::new());
        loop {
            let page = view.gaps(scope, &after).await?;
            for gap in page.gaps.iter().filter(|gap| selects(&gap.key)) {
                count += 1;
                if named.len() < NAMED_KEYS_LIMIT {
                    named.push(format!("{} ({})", reporter.name(&gap.key), cause_text(gap.cause())));
                }
            }
            after = page.continue_after;
            if after.is_empty() {
                break;
            }
        }
        if count == 0 {
            return Ok(true);
        }
        if count > named.len() {
            named.push(format!("and {} more", count - named.len()));
        }
        let (keys, named) = (plural(count as u64, "key"), named.join(", "));
        let why = format!("the exact state of {keys} at that point is no longer known: {named}");
        if self == Self::Waived {
            reporter.warning(&why);
            return Ok(false);
        }
        let has_versions = view.versioned_point().is_none() && has_versions(view.client(), scope).await;
        Err(Failure::Inexact { why, has_versions })
    }
}

const fn cause_text(cause: GapCause) -> &'static str {
    match cause {
        GapCause::Thinned => "thinned out",
        GapCause::Lost => "data lost",
        GapCause::Purged => "purged",
        GapCause::Destroyed => "version destroyed",
        GapCause::Attributes => "attributes changed since",
        GapCause::Unrecorded => "possibly thinned out by an earlier release",
    }
}

/// Returns whether the keys in `scope` are known to be in a bucket with versioning.
async fn has_versions(client: &Client, scope: Scope<'_>) -> bool {
    let start = match scope {
        Scope::Key(key) => key.as_str(),
        Scope::Pattern(pattern) => literal_start(pattern),
        Scope::Directory(prefix) => prefix,
    };
    client.view_under(start, &Point::Versioned(Box::new(Point::Ago(Duration::ZERO)))).await.is_ok()
}
