//! The figures of `cairn status` and `statfs`: the stored totals, corrected for the segments that are exceptions.

mod domains;
mod figures;
mod hardware;
mod on_demand;
mod redundancy;
mod space_usage;
#[cfg(test)]
mod tests;
mod tolerance;
mod unknown_facts;

pub(crate) use figures::{FigureReader, Figures};
pub(crate) use hardware::Hardware;
pub(crate) use tolerance::{ExposedBlobs, Goal, retain_exposed};
pub(crate) use unknown_facts::{unknown_facts, unprobed_disks};
