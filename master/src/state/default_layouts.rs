//! Records the layouts that have been the cluster's default. A file in any other layout got it by a user's choice.

use cairn_codec::Layout;
use cairn_proto::records::wire_layout;
use cairn_proto::wire;

use crate::state::failure::StateError;
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// The former defaults that are assumed for a cluster that is older than the record: the layouts that `cairn server`
/// chooses, and that may not survive the loss of a host.
const ASSUMED: [(u32, u32); 3] = [(4, 2), (3, 2), (2, 2)];

/// Each N+M that has been the default, once.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct DefaultLayouts {
    #[prost(message, repeated, tag = "1")]
    layouts: Vec<wire::Layout>,
}

impl DefaultLayouts {
    /// Reads the record, and adds the current default, which an older master may have set.
    pub(crate) fn read(state: State<'_>) -> Result<Self, StateError> {
        let assumed = || Self { layouts: ASSUMED.map(counts).to_vec() };
        let recorded = state.message(keys::DEFAULT_LAYOUTS)?.map_or_else(assumed, |found| found.record);
        Ok(recorded.with(&state.cluster_settings()?.layout))
    }

    /// Stores these layouts and the `new` default.
    pub(crate) fn plan_addition(self, session: &mut StoreSession, new: &Layout) {
        session.put(keys::DEFAULT_LAYOUTS, encode(&self.with(new)));
    }

    /// Returns whether a file can have this layout by default. S3 uploads round the data chunks down to a power of two.
    pub(crate) fn includes(&self, data: u32, code: u32) -> bool {
        let is_rounded = |own: u32| data.is_power_of_two() && own / data == 1;
        self.layouts.iter().any(|own| own.code == code && (own.data == data || is_rounded(own.data)))
    }

    fn with(mut self, layout: &Layout) -> Self {
        let wire::Layout { data, code, .. } = wire_layout(layout);
        let layout = counts((data, code));
        if !self.layouts.contains(&layout) {
            self.layouts.push(layout);
        }
        self
    }
}

fn counts((data, code): (u32, u32)) -> wire::Layout {
    wire::Layout { data, code, ..wire::Layout::default() }
}
