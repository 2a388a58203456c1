//! Versioning and object lock, through every interface.

mod fixture;
