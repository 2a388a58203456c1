//! The read path: looks up a blob, fetches its cells and decodes missing ones.

mod blob_reader;
mod blob_view;
mod cell_fetch;
mod cell_request;
mod chunk_state;
mod fetched_metadata;
mod found_blob;
mod locality;
mod lookup;
mod read_ahead;

pub use blob_reader::{BlobReader, VerifiedRows};
pub use chunk_state::ChunkState;
pub use found_blob::FoundBlob;
