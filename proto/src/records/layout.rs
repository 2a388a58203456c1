//! Conversions between the unvalidated wire layout and the codec's validated [`Layout`].

use cairn_codec::Layout;

use crate::{Refusal, wire};

/// Validates a wire layout and converts it to a [`Layout`].
pub fn checked_layout(layout: &wire::Layout) -> Result<Layout, Refusal> {
    Layout::new(layout.data, layout.code, layout.cell_size_bytes, layout.stripe_size_bytes)
        .map_err(|error| Refusal::InvalidLayout { why: error.to_string() })
}

/// Converts a [`Layout`] to its wire form.
pub fn wire_layout(layout: &Layout) -> wire::Layout {
    let narrow = |number: usize| u32::try_from(number).expect("layout parameters fit in 32 bits");
    wire::Layout {
        data: narrow(layout.data()),
        code: narrow(layout.code()),
        cell_size_bytes: narrow(layout.cell_size_bytes()),
        stripe_size_bytes: layout.stripe_size_bytes(),
    }
}
