//! Pools and placement rules.

mod moves;
