use std::fmt::Display;

use cairn_proto::security::{AUDIT_TARGET, Requester};
use tonic::Request;

/// The sender of an administrative command.
#[derive(Debug, Clone)]
pub(super) struct Caller(Requester);

impl Caller {
    pub(super) fn of<T>(request: &Request<T>) -> Self {
        Self(Requester::of(request))
    }

    /// Writes a command to the audit trail before it runs. The transport logs another line if the command fails.
    pub(super) fn log_command(&self, command: &str, what: impl Display) {
        let (identity, address, by, what) = (self.0.identity(), self.0.address(), self.0.agent(), what.to_string());
        tracing::info!(target: AUDIT_TARGET, identity, address, by, command, what, "an administrator's command");
    }
}
