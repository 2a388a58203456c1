//! Detection of damage, and the records that remember it.

mod damage_marks;
pub(super) mod verification;
