//! Compile tests: programs written for earlier releases of the library must still compile.
//!
//! Each release has a small program. The two oldest add one wrapper per public method with its original signature, and
//! a pattern for each public struct and enum. From 48d3273 on, `make compat` compares those instead.

#![allow(dead_code, deprecated, clippy::all, clippy::pedantic, reason = "frozen code that is only compiled")]

mod release_097b5e7;
mod release_48d3273;
mod release_7cf1506;
mod release_ac02172;
mod release_b327958;
mod release_fe0907d;
mod restored_7cf1506;
mod restored_b327958;
