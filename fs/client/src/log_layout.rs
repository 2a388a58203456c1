//! The layout with short rows that a mount gives to a log. Each commit of an append stores the file's last row again.

use cairn_codec::{Layout, MIN_CELL_BYTES};
use cairn_proto::records::wire_layout;

/// The size of a row, if the minimum cell size allows it.
const ROW_BYTES: u32 = 16 << 10;
/// Distinguishes the layout of a log from small cells that an administrator chose. Stripes only number the rows.
const ROWS_PER_STRIPE: u64 = 255;

/// Returns the layout of a log with the chunks of `layout`, or `None` unless that has the default cells and stripes.
pub fn log_layout(layout: &Layout) -> Option<Layout> {
    let counts = wire_layout(layout);
    let cell_bytes = (ROW_BYTES / counts.data / MIN_CELL_BYTES).max(1) * MIN_CELL_BYTES;
    let stripe_bytes = ROWS_PER_STRIPE * u64::from(counts.data * cell_bytes);
    Layout::new(counts.data, counts.code, cell_bytes, stripe_bytes)
        .ok()
        .filter(|_| with_default_sizes(layout) == *layout)
}

/// Reverses [`log_layout`]. Returns `None` unless `layout` is that of a log.
pub fn ordinary_layout(layout: &Layout) -> Option<Layout> {
    Some(with_default_sizes(layout)).filter(|ordinary| log_layout(ordinary) == Some(*layout))
}

/// Returns true if `layout` is a result of [`log_layout`].
pub fn is_log_layout(layout: &Layout) -> bool {
    ordinary_layout(layout).is_some()
}

fn with_default_sizes(layout: &Layout) -> Layout {
    let (counts, sizes) = (wire_layout(layout), wire_layout(&Layout::DEFAULT));
    Layout::new(counts.data, counts.code, sizes.cell_size_bytes, sizes.stripe_size_bytes)
        .expect("the default stripe holds a row of any number of chunks")
}

#[cfg(test)]
mod tests {
    use super::{Layout, is_log_layout, log_layout, ordinary_layout};

    #[test]
    fn log_keeps_its_chunks_and_has_short_rows() {
        for (text, row_kib) in [("1+2", 16), ("2+1", 16), ("3+2", 12), ("4+2", 16), ("10+4", 40), ("250+5", 1000)] {
            let layout: Layout = text.parse().unwrap();
            let log = log_layout(&layout).unwrap();
            assert_eq!((log.to_string().as_str(), log.row_size_bytes()), (text, row_kib << 10));
            assert_eq!((ordinary_layout(&log), log_layout(&log), is_log_layout(&layout)), (Some(layout), None, false));
        }
    }

    #[test]
    fn chosen_cell_sizes_are_neither_changed_nor_taken_for_a_log() {
        for cell_bytes in [4 << 10, 1 << 20] {
            let chosen = Layout::DEFAULT.with_cell_size(cell_bytes).unwrap();
            assert_eq!((log_layout(&chosen), ordinary_layout(&chosen)), (None, None));
        }
    }
}
