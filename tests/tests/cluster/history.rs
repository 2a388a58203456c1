//! Former versions, snapshots, quotas and recoding.

mod accidents;
mod clocks;
mod maintenance;
mod open_files;
mod origins;
mod points;
mod quotas;
mod recode;
mod refused;
mod rights;
mod shared_mount;
mod shortening;
mod snapshots;
mod space;
mod taken_names;
mod trees;
mod typed_lines;
mod undo;
mod unfinished;
