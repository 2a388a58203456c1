//! The next step for a daemon that cannot listen.

use std::io::{Error, ErrorKind};

/// Returns the text that follows `error` in a message, which is empty if no next step is known.
#[doc(hidden)]
pub fn listen_advice(error: &Error) -> &'static str {
    match error.kind() {
        ErrorKind::AddrInUse => "; stop the program that uses the port (ss -ltnp shows it), or configure another port",
        _ => "",
    }
}
