//! Goal: an operator who does what a health problem advises reaches `healthy`, and loses no file.
//!
//! The table "Advice" in `tests/DESIGN.md` names the test of each kind of problem. The tests here run separate daemons.

mod daemons;
mod lost_files;
mod lost_writes;
mod masters;
mod message;
mod nodes;
mod operator;
mod queues;
mod recovery;
mod rights;
mod settings;
mod space;

pub(crate) use daemons::{accept_metadata, add_master, grow_to_three_masters};
pub(crate) use lost_files::{back_up, restore_lost_files};
pub(crate) use operator::Operator;
