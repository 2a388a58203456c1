//! Fuzz target for the decoder of fragmented gRPC streams.

#![no_main]

#[path = "../memory_limit.rs"]
mod memory_limit;

libfuzzer_sys::fuzz_target!(|input: &[u8]| cairn_proto::transport::fuzz_stream_framing(input));
