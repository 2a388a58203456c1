//! Compile tests: programs written for earlier releases of the library must still compile.
//!
//! Each module has a small program, then one wrapper per public method with its original signature, and a pattern for
//! each public struct and enum. The patterns of the latest release are exhaustive, so an added field or variant fails
//! too.

#![allow(dead_code, deprecated, clippy::all, clippy::pedantic, reason = "frozen code that is only compiled")]

mod release_7cf1506;
mod release_b327958;
