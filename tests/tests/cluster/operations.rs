//! Installation, monitoring and resource limits.

mod background_jobs;
mod health;
mod installed;
mod journal;
mod manual;
mod many_readers;
mod many_writers;
mod memory;
mod monitoring;
mod refused_starts;
mod server;
mod services;
mod stop_signals;
