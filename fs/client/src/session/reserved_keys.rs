use std::collections::BTreeMap;

use cairn_proto::ids::SessionId;
use cairn_proto::wire;
use cairn_proto::wire::reservations_client::ReservationsClient;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::master_calls::{Call, CallError, MasterClient};

/// The keys that a session reserves for exclusive creates, or has asked to reserve.
#[derive(Debug, Default)]
pub(crate) struct ReservedKeys {
    list: Mutex<List>,
    released: Notify,
}

#[derive(Debug, Default)]
struct List {
    /// The lease epoch of the only master whose grants are accepted. A report under this epoch is therefore complete.
    epoch: u64,
    last_sequence: u64,
    by_sequence: BTreeMap<u64, wire::ReportedReservation>,
}

impl List {
    /// Adopts the epoch of a response, unless a concurrent response, which may be newer, has changed the epoch.
    fn adopt(&mut self, sent: u64, received: u64) {
        if self.epoch == sent {
            self.epoch = received;
        }
    }
}

impl ReservedKeys {
    /// Lists a reservation before it is requested, and returns its sequence number.
    pub(crate) fn add(&self, key: String, directory: u64) -> u64 {
        let mut list = self.list.lock();
        list.last_sequence += 1;
        let sequence = list.last_sequence;
        list.by_sequence.insert(sequence, wire::ReportedReservation { sequence, key, is_granted: false, directory });
        sequence
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.list.lock().epoch
    }

    /// Records a grant. Returns false if a later master may not learn of it, so that the request must be repeated.
    pub(crate) fn accept(&self, sequence: u64, sent_epoch: u64, received_epoch: u64) -> bool {
        let mut list = self.list.lock();
        list.adopt(sent_epoch, received_epoch);
        let is_granted = list.epoch == received_epoch;
        list.by_sequence.entry(sequence).and_modify(|listed| listed.is_granted = is_granted);
        is_granted
    }

    /// Removes a reservation that the masters have already ended.
    pub(crate) fn remove(&self, sequence: u64) {
        self.list.lock().by_sequence.remove(&sequence);
    }

    /// Removes a reservation if it is still listed, and then requests a report.
    pub(crate) fn release(&self, sequence: u64) {
        if self.list.lock().by_sequence.remove(&sequence).is_some() {
            self.released.notify_one();
        }
    }

    /// Waits until a release needs a report.
    pub(crate) async fn released(&self) {
        self.released.notified().await;
    }

    /// Sends the list to the elected master.
    pub(crate) async fn report(
        &self,
        masters: &MasterClient,
        call: Call,
        session: SessionId,
        is_periodic: bool,
    ) -> Result<(), CallError> {
        // Each repetition follows an election, and the call has a deadline.
        loop {
            let request = self.to_wire(session, is_periodic);
            let sent = request.epoch;
            let response = masters.call(call, ReservationsClient::REPORT_RESERVATIONS, request).await?;
            if response.epoch == sent {
                return Ok(());
            }
            self.list.lock().adopt(sent, response.epoch);
        }
    }

    fn to_wire(&self, session: SessionId, is_periodic: bool) -> wire::ReportReservationsRequest {
        let list = self.list.lock();
        wire::ReportReservationsRequest {
            session: session.0,
            epoch: list.epoch,
            reservations: list.by_sequence.values().cloned().collect(),
            last_sequence: list.last_sequence,
            is_periodic,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ReservedKeys;

    #[test]
    fn a_delayed_grant_of_a_deposed_master_is_not_accepted() {
        let keys = ReservedKeys::default();
        let (delayed, prompt) = (keys.add("a".to_owned(), 0), keys.add("b".to_owned(), 0));
        assert!(keys.accept(prompt, 0, 2));
        assert!(!keys.accept(delayed, 0, 1));
        assert!(keys.accept(delayed, keys.epoch(), 2));
    }
}
