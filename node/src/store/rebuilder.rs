use cairn_proto::ids::{SessionId, TransactionId};

/// The reserved session id for rebuilds. No client has this id, so revoking a session never discards a rebuild.
const REBUILDER: SessionId = SessionId(u64::MAX);

/// Returns the transaction id for a rebuild requested at Raft log index `ordered_at`.
pub(crate) fn rebuilder(ordered_at: u64) -> TransactionId {
    TransactionId { session: REBUILDER, sequence: ordered_at }
}

/// Returns true if both ids refer to the same writer. All rebuilds count as one writer, because a retried rebuild may
/// have a later log index.
pub(crate) fn is_same_writer(one: TransactionId, other: TransactionId) -> bool {
    one == other || (one.session == REBUILDER && other.session == REBUILDER)
}

/// Returns true if `writer` is a rebuild that was requested after the deletion at log index `deleted_at`. The deletion
/// then refers to an earlier chunk and must not remove the rebuilt chunk.
pub(crate) fn outlives(writer: TransactionId, deleted_at: u64) -> bool {
    writer.session == REBUILDER && writer.sequence > deleted_at
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{SessionId, TransactionId};

    use super::{is_same_writer, outlives, rebuilder};

    #[test]
    fn only_what_was_rebuilt_later_outlives_a_deletion() {
        assert!(outlives(rebuilder(8), 7));
        assert!(!outlives(rebuilder(7), 7) && !outlives(rebuilder(6), 7));
        assert!(!outlives(TransactionId { session: SessionId(3), sequence: 8 }, 7));
    }

    #[test]
    fn orders_to_rebuild_of_any_state_are_one_writer() {
        let client = TransactionId { session: SessionId(3), sequence: 8 };
        assert!(is_same_writer(rebuilder(1), rebuilder(2)) && is_same_writer(client, client));
        assert!(!is_same_writer(rebuilder(8), client));
        assert!(!is_same_writer(TransactionId { sequence: 9, ..client }, client));
    }
}
