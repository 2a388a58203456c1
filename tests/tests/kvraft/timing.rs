//! Tests with time limits. They tolerate each other but not a busy machine, so they run last, two at a time.

mod one_way;
mod partitions;
mod speed;
