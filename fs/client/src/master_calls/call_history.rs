use std::collections::BTreeMap;

use cairn_proto::security::Rejection;

use super::call::{AttemptFailure, Call, CallKind};
use crate::error::ClientError;

/// Outcomes of the attempts of one call, used to build its error message.
#[derive(Debug, Default)]
pub(crate) struct CallHistory {
    reached: bool,
    maybe_ran: bool,
    last: String,
    /// The elected master's reason for not being ready. Cleared when another master reports that none is elected.
    not_ready: Option<String>,
    /// Address of the last attempt, if that attempt was lost in transit.
    lost_at: Option<String>,
    /// The masters whose latest handshake failed because of a certificate.
    rejections: BTreeMap<String, Rejection>,
    /// The elected master that each master named in its latest attempt; empty if it knew none.
    redirects: BTreeMap<String, String>,
    /// The latest error of each master that gave no result.
    errors: BTreeMap<String, String>,
}

impl CallHistory {
    /// Records that the master at `address` is not elected. `elected` is the master that it redirects to, or empty.
    pub(crate) fn not_elected(&mut self, address: &str, elected: &str) {
        self.reached = true;
        self.redirects.insert(address.to_owned(), elected.to_owned());
        if elected.is_empty() {
            self.not_ready = None;
            self.last = format!("{address} is not elected");
        } else {
            self.last = format!("{address} is not elected and redirects to {elected}");
        }
    }

    /// Records that an attempt at `address` got no result.
    pub(crate) fn no_response(&mut self, address: &str, why: &str, maybe_ran: bool, failure: AttemptFailure) {
        self.maybe_ran |= maybe_ran;
        self.last = format!("{address}: {why}");
        self.redirects.remove(address);
        self.errors.insert(address.to_owned(), why.to_owned());
        match failure {
            AttemptFailure::Rejected(rejection) => self.rejections.insert(address.to_owned(), rejection),
            _ => self.rejections.remove(address),
        };
        if failure == AttemptFailure::NotReady {
            self.reached = true;
            self.not_ready = Some(self.last.clone());
        }
    }

    /// Returns whether the last attempt was lost at `address` and the previous attempt was not.
    pub(crate) fn is_first_loss(&mut self, address: &str, failure: AttemptFailure) -> bool {
        let lost_before = self.lost_at.take();
        let is_first = failure == AttemptFailure::Lost && lost_before.as_deref() != Some(address);
        self.lost_at = is_first.then(|| address.to_owned());
        is_first
    }

    /// Returns whether the handshake with each of `masters` failed because of a certificate, so that retrying is
    /// useless.
    pub(crate) fn is_rejected_by_all(&self, masters: &[String]) -> bool {
        !self.reached && masters.iter().all(|master| self.rejections.contains_key(master))
    }

    /// Returns whether any master has responded, even with a refusal.
    pub(crate) fn reached(&self) -> bool {
        self.reached
    }

    /// Returns whether an attempt may have been applied.
    pub(crate) fn maybe_ran(&self) -> bool {
        self.maybe_ran
    }

    /// Describes the most specific fault so far.
    pub(crate) fn cause(&self) -> String {
        self.not_ready.clone().or_else(|| self.unreachable_elected_master()).unwrap_or_else(|| self.last.clone())
    }

    /// Describes the fault if a master names an elected master that has not responded to this client.
    fn unreachable_elected_master(&self) -> Option<String> {
        let is_silent = |elected: &str| !elected.is_empty() && !self.redirects.contains_key(elected);
        let (witness, elected) = self.redirects.iter().find(|(_, elected)| is_silent(elected))?;
        let why = self.errors.get(elected).map_or("no response", String::as_str);
        Some(format!(
            "{witness} reports that {elected} is the elected master, but this client cannot reach it ({why}); check \
             the network and firewalls between this host and {elected}"
        ))
    }

    /// Builds the error for a call that has timed out. `masters` are the configured addresses.
    pub(crate) fn into_error(self, call: Call, masters: &[String]) -> ClientError {
        let what = call.what;
        let cause = self.not_ready.clone().or_else(|| self.unreachable_elected_master());
        if call.kind == CallKind::Mutation && self.maybe_ran {
            return ClientError::OutcomeUnknown { what, why: cause.unwrap_or(self.last) };
        }
        if !self.reached {
            if let Some((master, rejection)) = self.rejections.first_key_value() {
                return ClientError::NotAuthenticated { what, why: explain(master, *rejection) };
            }
            return ClientError::Unreachable { what, masters: masters.join(", "), why: self.last };
        }
        let none_elected = || {
            format!("masters respond, but none is elected ({}); a majority of the masters must be running", self.last)
        };
        ClientError::Unavailable { what, why: cause.unwrap_or_else(none_elected) }
    }
}

fn explain(master: &str, rejection: Rejection) -> String {
    match rejection {
        Rejection::PeerUntrusted | Rejection::UntrustedByPeer => format!(
            "the credentials belong to another cluster or authority than the master at {master} ({rejection}); check \
             the masters' addresses, or get a new access key from this cluster's administrator"
        ),
        _ => format!("the TLS handshake with the master at {master} failed: {rejection}"),
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::security::Rejection;
    use tokio::time::Instant;

    use super::CallHistory;
    use crate::ClientError;
    use crate::master_calls::call::{AttemptFailure, Call, CallKind};

    fn message(history: CallHistory, kind: CallKind) -> String {
        history.into_error(Call { what: "act", deadline: Instant::now(), kind }, &["a:1".to_owned()]).to_string()
    }

    fn full() -> CallHistory {
        let mut history = CallHistory::default();
        history.no_response("a:1", "100000 sessions are open, which is the limit", true, AttemptFailure::NotReady);
        history.not_elected("b:1", "a:1");
        history
    }

    #[test]
    fn not_ready_master_gives_the_reason_of_the_failure() {
        let expected = "cannot act now: a:1: 100000 sessions are open, which is the limit";
        assert_eq!(message(full(), CallKind::Idempotent), expected);
        let unknown = message(full(), CallKind::Mutation);
        assert!(unknown.contains("100000 sessions") && !unknown.contains("not elected"), "{unknown}");
    }

    #[test]
    fn missing_election_is_the_reason_of_the_failure() {
        let mut history = full();
        history.not_elected("b:1", "");
        let message = message(history, CallKind::Idempotent);
        assert!(message.contains("none is elected (b:1 is not elected); a majority"), "{message}");
    }

    #[test]
    fn elected_master_is_unreachable_only_while_another_master_names_it() {
        for (named, expected) in [("a:1", "cannot reach it (refused)"), ("", "none is elected")] {
            let mut history = CallHistory::default();
            history.not_elected("b:1", "a:1");
            history.no_response("a:1", "refused", false, AttemptFailure::Unresponsive);
            history.not_elected("b:1", named);
            let message = message(history, CallKind::Idempotent);
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn unanswered_attempts_count_as_unreachable() {
        let mut history = CallHistory::default();
        history.no_response("a:1", "refused", false, AttemptFailure::Unresponsive);
        let error = history.into_error(Call { what: "act", deadline: Instant::now(), kind: CallKind::Mutation }, &[]);
        assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    }

    #[test]
    fn one_foreign_master_neither_ends_a_call_nor_hides_an_election() {
        let (mut history, masters) = (CallHistory::default(), ["a:1", "b:1"].map(str::to_owned));
        let rejected = AttemptFailure::Rejected(Rejection::PeerUntrusted);
        history.no_response("a:1", "rejected", false, rejected);
        history.no_response("b:1", "refused", false, AttemptFailure::Unresponsive);
        assert!(!history.is_rejected_by_all(&masters));
        history.no_response("b:1", "rejected", false, rejected);
        assert!(history.is_rejected_by_all(&masters));
        history.not_elected("b:1", "");
        assert!(!history.is_rejected_by_all(&masters));
        assert!(message(history, CallKind::Idempotent).contains("none is elected"));
    }

    #[test]
    fn second_loss_at_one_master_is_not_retried_there() {
        let mut history = CallHistory::default();
        assert!(history.is_first_loss("a:1", AttemptFailure::Lost));
        assert!(!history.is_first_loss("a:1", AttemptFailure::Lost));
        assert!(history.is_first_loss("a:1", AttemptFailure::Lost));
        assert!(history.is_first_loss("b:1", AttemptFailure::Lost));
        assert!(!history.is_first_loss("b:1", AttemptFailure::Unresponsive));
    }
}
