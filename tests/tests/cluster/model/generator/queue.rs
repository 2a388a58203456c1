//! The draws of the queue. They change no file, so they can go between any two steps.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::model::state::Model;
use crate::model::step::{QueueChange, Step};

const PATTERNS: [&str; 6] = ["*", "*", "*", "two/*", "one/d/*", "*a"];

/// Returns `steps` with steps of the queue between them.
pub(super) fn interleave(steps: Vec<Step>, rng: &mut StdRng) -> Vec<Step> {
    let (mut model, mut all) = (Model::new(), Vec::new());
    for step in steps {
        model.apply(&step);
        let drawn = draw(&model, rng).map(Step::Queue).inspect(|drawn| model.apply(drawn));
        all.extend([step].into_iter().chain(drawn));
    }
    all
}

/// Prefers to empty the queue, because a missed change shows only if its key is not waiting already.
fn draw(model: &Model, rng: &mut StdRng) -> Option<QueueChange> {
    let Some(queue) = &model.queue else {
        let (pattern, adds_existing, counts_removals) = (*PATTERNS.choose(rng)?, rng.random(), rng.random());
        return rng.random_bool(0.5).then_some(QueueChange::Create { pattern, adds_existing, counts_removals });
    };
    match rng.random_range(0..30) {
        0 => Some(QueueChange::Delete),
        _ if queue.due.is_empty() => None,
        1 => Some(QueueChange::FailAndSkip),
        2 => Some(QueueChange::FailAndRetry),
        3..18 => Some(QueueChange::Run),
        _ => None,
    }
}
