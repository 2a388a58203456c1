//! Tests of the benchmarks themselves.

mod key_value_benchmark;
mod killed_benchmark;
