//! The operations that move the cells of sealed chunks.

mod evacuation;
pub(super) mod repack;
pub(super) mod repair;
pub(super) mod trim;
