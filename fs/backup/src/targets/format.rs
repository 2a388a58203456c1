//! The objects of a target: their names, encryption and contents.

pub(super) mod catalog;
pub(super) mod cipher;
pub(super) mod manifest;
pub(super) mod names;
pub(super) mod pack;
