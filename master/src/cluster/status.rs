//! The figures of `cairn status` and `statfs`: the stored totals, corrected for the segments that are exceptions.

mod domains;
mod figures;
mod on_demand;
mod redundancy;
mod space_usage;
#[cfg(test)]
mod tests;

pub(crate) use figures::FigureReader;
