use std::fmt;
use std::ops::Range;

use serde::Serialize;

use super::error::KvError;
use super::service_client::ServiceClient;
use super::tokens::{TOKEN_BYTES, Tally, parse, tally, token};

/// Number of keys that each client writes in rotation.
const KEYS_PER_CLIENT: u64 = 16;
/// Maximum number of appends per key, which keeps values small.
const APPENDS_PER_KEY: u64 = 64;

/// The request type that clients send during a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Workload {
    /// Set values.
    Put,
    /// Read the values that were set, with linearizable consistency.
    Get,
    /// Append to values.
    Append,
}

impl fmt::Display for Workload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Append => "append",
        })
    }
}

/// A benchmark client that verifies each response. No other client uses its keys.
#[derive(Debug)]
pub(super) struct Worker {
    client: ServiceClient,
    /// An id that is unique among all clients over the cluster's lifetime.
    id: u64,
    value_bytes: usize,
    puts: u64,
    gets: u64,
    appends: u64,
    last_change: u64,
}

impl Worker {
    pub(super) fn new(client: ServiceClient, id: u64, value_bytes: usize) -> Self {
        Self { client, id, value_bytes, puts: 0, gets: 0, appends: 0, last_change: 0 }
    }

    /// Sends one request and verifies the response.
    pub(super) async fn step(&mut self, work: Workload) -> Result<(), KvError> {
        match work {
            Workload::Put => self.put().await,
            Workload::Get => self.get().await,
            Workload::Append => self.append().await,
        }
    }

    async fn put(&mut self) -> Result<(), KvError> {
        let key = self.put_key(self.puts % KEYS_PER_CLIENT);
        let change = self.client.put(&key, token(self.id, self.puts, self.value_bytes)).await?;
        self.puts += 1;
        self.check_order("put", change)
    }

    async fn append(&mut self) -> Result<(), KvError> {
        let key = self.append_key(self.appends / APPENDS_PER_KEY);
        let change = self.client.append(&key, token(self.id, self.appends, TOKEN_BYTES)).await?;
        self.appends += 1;
        self.check_order("append", change)
    }

    /// Checks that the index of each change increases. A replayed response to an earlier request would fail this check.
    fn check_order(&mut self, operation: &'static str, change: u64) -> Result<(), KvError> {
        if change <= self.last_change {
            return Err(KvError::wrong(
                operation,
                format!("change index {change} is not greater than the previous index {}", self.last_change),
            ));
        }
        self.last_change = change;
        Ok(())
    }

    async fn get(&mut self) -> Result<(), KvError> {
        let slot = self.gets % KEYS_PER_CLIENT;
        let found = self.client.get(&self.put_key(slot)).await?;
        self.gets += 1;
        let number = found.and_then(|entry| parse(&entry.value));
        let expected = self.last_put(slot).map(|number| (self.id, number));
        if number == expected {
            return Ok(());
        }
        let describe = |token: Option<(u64, u64)>| {
            token.map_or_else(|| "no token".to_owned(), |(writer, number)| format!("put {number} of client {writer}"))
        };
        Err(KvError::wrong("get", format!("expected {}, but found {}", describe(expected), describe(number))))
    }

    /// Reads back every key that `work` changed, and counts lost and duplicated changes.
    pub(super) async fn check(&mut self, work: Workload) -> Result<Tally, KvError> {
        let mut sum = Tally::default();
        match work {
            Workload::Get => {}
            Workload::Put => {
                for slot in 0..KEYS_PER_CLIENT {
                    sum.add(self.check_puts(slot).await?);
                }
            }
            Workload::Append => {
                for slot in 0..self.appends.div_ceil(APPENDS_PER_KEY) {
                    sum.add(self.check_appends(slot).await?);
                }
            }
        }
        Ok(sum)
    }

    async fn check_puts(&mut self, slot: u64) -> Result<Tally, KvError> {
        let newest = self.last_put(slot);
        let confirmed = newest.map_or(0, |number| number / KEYS_PER_CLIENT + 1);
        let Some(entry) = self.client.get(&self.put_key(slot)).await? else {
            return Ok(Tally { lost: confirmed, doubled: 0 });
        };
        let lost = u64::from(parse(&entry.value) != newest.map(|number| (self.id, number)));
        let changes = entry.changes.unwrap_or(confirmed);
        Ok(Tally { lost: lost.max(confirmed.saturating_sub(changes)), doubled: changes.saturating_sub(confirmed) })
    }

    async fn check_appends(&mut self, slot: u64) -> Result<Tally, KvError> {
        let found = self.client.get(&self.append_key(slot)).await?;
        let value = found.map_or_default(|entry| entry.value);
        let appended: Range<u64> = slot * APPENDS_PER_KEY..self.appends.min((slot + 1) * APPENDS_PER_KEY);
        tally(self.id, appended, &value)
            .ok_or_else(|| KvError::wrong("get", "the value contains bytes that were never appended"))
    }

    /// Returns the sequence number of the last put to the key with index `slot`.
    fn last_put(&self, slot: u64) -> Option<u64> {
        let beyond = self.puts.checked_sub(slot + 1)?;
        Some(slot + beyond / KEYS_PER_CLIENT * KEYS_PER_CLIENT)
    }

    fn put_key(&self, slot: u64) -> String {
        format!("bench/{:08}/put/{slot:02}", self.id)
    }

    fn append_key(&self, slot: u64) -> String {
        format!("bench/{:08}/append/{slot:06}", self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::Worker;
    use crate::kv::etcd_client::EtcdClient;
    use crate::kv::service_client::ServiceClient;

    #[tokio::test]
    async fn puts_rotate_through_keys() {
        let client = ServiceClient::Etcd(EtcdClient::connect("127.0.0.1:1").unwrap());
        let mut worker = Worker::new(client, 0, 16);
        assert_eq!(worker.last_put(0), None);
        worker.puts = 17;
        assert_eq!([worker.last_put(0), worker.last_put(1), worker.last_put(15)], [Some(16), Some(1), Some(15)]);
        worker.puts = 16;
        assert_eq!(worker.last_put(0), Some(0));
    }
}
