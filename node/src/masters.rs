//! The search for the elected master, shared by registration and by node lookups for relaying.

mod channels;
mod ring;

pub(crate) use channels::MasterChannels;
pub(crate) use ring::MasterRing;
