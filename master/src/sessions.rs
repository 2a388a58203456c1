//! Client sessions. Opening and ending a session are replicated commands; heartbeats are tracked only in memory.

mod manager;
mod session;
mod table;
#[cfg(test)]
mod tests;

pub use manager::Sessions;
pub use session::{ReadReport, Session};
pub use table::SessionTable;
