/// Maximum space reserved on a node beyond the bytes already sent.
const MAX_RESERVATION_BYTES: u64 = 64 << 20;

/// Returns the space to reserve on each node of a transaction: one cell at first, then as much as was already sent, up
/// to a limit. The node itself accounts for the bytes already sent.
pub(crate) fn reserved_bytes(sent_bytes: u64, cell_size_bytes: u64) -> u64 {
    sent_bytes.clamp(cell_size_bytes, MAX_RESERVATION_BYTES.max(cell_size_bytes))
}

#[cfg(test)]
mod tests {
    use super::reserved_bytes;

    #[test]
    fn a_reservation_starts_with_a_row_and_doubles_up_to_its_limit() {
        let cell = 64 << 10;
        assert_eq!(reserved_bytes(0, cell), cell);
        assert_eq!(reserved_bytes(1 << 20, cell), 1 << 20);
        assert_eq!(reserved_bytes(1 << 30, cell), 64 << 20);
    }
}
