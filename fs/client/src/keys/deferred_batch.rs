//! Sends changes that a mount has already acknowledged. They are applied at most once, even across a long outage of the
//! masters.

use std::time::Duration;

use cairn_proto::records::{AttributeMask, ChangeTime};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::name_change::Change;
use cairn_proto::{Refusal, wire};
use tokio::time::sleep;

use super::name_changes::{NameChange, OPERATION};
use crate::error::ClientError;
use crate::master::{Call, CallError, CallKind};
use crate::retry_log::RetryLog;
use crate::shared::{Client, Connection};

/// Pause after a call that ended without a response.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A name change together with the change time that the mount already reports for the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StampedChange {
    /// The change to apply.
    pub change: NameChange,
    /// The masters raise the file's change time to at least this. Zero selects their own clock.
    pub changed: ChangeTime,
}

impl Client {
    /// Applies up to [`crate::NAME_CHANGES_LIMIT`] changes by one command, and returns the result of each. The
    /// client must [own](Client::owns) their keys.
    ///
    /// The request is repeated under one request id, without a deadline, until the masters respond. If the client
    /// session expires after an attempt without a response, every result is [`ClientError::OutcomeUnknown`]: the
    /// command may have been applied, but cannot be applied later.
    pub async fn change_names_once(&self, changes: &[StampedChange]) -> Vec<Result<(), ClientError>> {
        let masked: Vec<_> = changes.iter().map(|stamped| (stamped.clone(), AttributeMask::ALL)).collect();
        self.change_names_masked(&masked).await
    }

    /// Like [`Client::change_names_once`], but each attribute change sets only the attributes in its mask.
    #[doc(hidden)]
    pub async fn change_names_masked(
        &self,
        changes: &[(StampedChange, AttributeMask)],
    ) -> Vec<Result<(), ClientError>> {
        let to_wire = |(stamped, mask): &(StampedChange, AttributeMask)| {
            let mut sent = wire::NameChange { changed_at_ns: stamped.changed.0, ..stamped.change.to_wire() };
            if let Some(Change::Attributes(request)) = &mut sent.change {
                request.mask = Some(mask.to_wire());
            }
            sent
        };
        let response = self.connection.send_batch(changes.iter().map(to_wire).collect()).await;
        let changes: Vec<NameChange> = changes.iter().map(|(stamped, _)| stamped.change.clone()).collect();
        self.connection.batch_results(&changes, response)
    }
}

impl Connection {
    /// Sends a batch in the current client session, and again in a new one if no attempt can have been applied.
    async fn send_batch(&self, changes: Vec<wire::NameChange>) -> Result<wire::ChangeNamesResponse, ClientError> {
        loop {
            let session = self.sessions.current_for_change(OPERATION, self.deadline()).await?;
            let slot = session.requests().take().await;
            let mut log = RetryLog::default();
            let mut may_be_applied = false;
            loop {
                let call = Call { what: OPERATION, deadline: self.deadline(), kind: CallKind::Mutation };
                let request = wire::ChangeNamesRequest { request: Some(slot.id()), changes: changes.clone() };
                let error = match self.masters.call(call, MetadataClient::CHANGE_NAMES, request).await {
                    Ok(response) => return Ok(response),
                    Err(CallError::Refused { refusal: refusal @ Refusal::SessionExpired { .. }, maybe_ran }) => {
                        session.mark_expired();
                        if may_be_applied || maybe_ran {
                            return Err(CallError::Refused { refusal, maybe_ran: true }.into_client_error(OPERATION));
                        }
                        break;
                    }
                    Err(error) => error.into_client_error(OPERATION),
                };
                if !error.is_no_answer() {
                    return Err(error);
                }
                may_be_applied |= matches!(error, ClientError::OutcomeUnknown { .. });
                log.record_failure("cannot send deferred changes to the masters", &error);
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}
