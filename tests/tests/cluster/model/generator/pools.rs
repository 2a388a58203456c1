//! The draws of pools. They change no file, so they go between the other steps.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::model::step::{PoolChange, Step};

const PREFIXES: [&str; 3] = ["s3://", "one/d/", "two/"];
/// None contains one of [`PREFIXES`], which would be a weaker rule.
const CONFINED_PREFIXES: [&str; 3] = ["one/d/", "one/e/", "two/"];
const OPTIONS: [&[&str]; 4] = [&["fast"], &["fast"], &["fast", "--for", "2s"], &["default"]];

/// Returns `steps` with changing rules between them. Some runs of steps get a confined prefix, a full pool or a drain.
pub(super) fn interleave(steps: &[Step], rng: &mut StdRng) -> Vec<Step> {
    let mut all = vec![Step::Pools(PoolChange::Create)];
    for run in steps.chunk_by(|one, next| is_unaffected(one) && is_unaffected(next)) {
        let mut episodes = Vec::new();
        if run.len() > 2 {
            let prefix = *CONFINED_PREFIXES.choose(rng).unwrap();
            let confined = [PoolChange::Confine(prefix), PoolChange::Remove(prefix)];
            let [full, drain] = [PoolChange::Fill, PoolChange::Drain].map(|change| [true, false].map(change));
            episodes = [vec![confined], vec![confined, drain], vec![full], vec![drain]].choose(rng).unwrap().clone();
        }
        let (prefix, options) = (*PREFIXES.choose(rng).unwrap(), *OPTIONS.choose(rng).unwrap());
        all.extend(match rng.random_range(0..16) {
            0..3 => Some(Step::Pools(PoolChange::Set { prefix, options })),
            3 => Some(Step::Pools(PoolChange::Remove(prefix))),
            4 => Some(Step::Pools(PoolChange::Kill)),
            _ => None,
        });
        all.extend(episodes.iter().map(|[start, _]| Step::Pools(*start)));
        all.extend_from_slice(run);
        all.extend(episodes.iter().rev().map(|[_, end]| Step::Pools(*end)));
    }
    all
}

/// Returns whether `step` has the same result with a confined prefix, a full pool or a draining node.
fn is_unaffected(step: &Step) -> bool {
    matches!(
        step,
        Step::Write { .. }
            | Step::Overwrite { .. }
            | Step::PutTree { .. }
            | Step::Edit { .. }
            | Step::PostForm { .. }
            | Step::Tag { .. }
            | Step::Symlink(_)
            | Step::SetAccess { .. }
            | Step::MakeDirectory { .. }
            | Step::CreateBucket(_)
            | Step::Configure { .. }
            | Step::Remove { .. }
            | Step::StartUpload { .. }
            | Step::UploadPart { .. }
            | Step::CompleteUpload(_)
            | Step::AbortUpload(_)
            | Step::Record(_)
            | Step::VerifyPoint(_)
            | Step::Queue(_)
    )
}
