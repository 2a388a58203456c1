use super::chunk_record::ChunkRecord;

/// The sums over all chunk records of a store. They are stored, so that a start need not read the records.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Totals {
    #[prost(uint64, tag = "1")]
    pub(crate) chunks: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) payload_bytes: u64,
    /// The estimated disk space of the logged cells.
    #[prost(uint64, tag = "3")]
    pub(crate) logged_bytes: u64,
}

impl Totals {
    /// Adds or subtracts a record, depending on `operation`.
    pub(crate) fn count(&mut self, record: &ChunkRecord, operation: fn(u64, u64) -> u64) {
        self.chunks = operation(self.chunks, 1);
        self.payload_bytes = operation(self.payload_bytes, record.stored().length_bytes);
        self.logged_bytes = operation(self.logged_bytes, record.placement.logged_stored_bytes());
    }
}
