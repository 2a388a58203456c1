//! An allocator that aborts a fuzz target at a memory limit. The built-in limit of libFuzzer works only with a
//! sanitizer.

use std::alloc::System;

use cap::Cap;

const LIMIT_BYTES: usize = 128 << 20;

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, LIMIT_BYTES);
