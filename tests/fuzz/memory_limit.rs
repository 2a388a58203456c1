//! Aborts a target that allocates too much. The limit of libFuzzer itself works only with a sanitizer.

use std::alloc::System;

use cap::Cap;

const LIMIT_BYTES: usize = 128 << 20;

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, LIMIT_BYTES);
