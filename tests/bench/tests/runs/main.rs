//! Tests of the benchmarks themselves.

#![allow(clippy::unwrap_used, reason = "the whole binary is test code, including its helper functions")]

mod comparison;
mod figures;
mod key_value_benchmark;
