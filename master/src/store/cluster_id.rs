//! The stored form of the cluster's id.

use cairn_proto::ids::ClusterId;

use super::{ReadError, STATE_FORMAT};

/// Encodes the id of a new cluster for storage: state format 1, then 16 bytes.
pub(crate) fn encode_cluster(cluster: ClusterId) -> Vec<u8> {
    [&[1], cluster.as_bytes().as_slice()].concat()
}

/// Decodes a stored cluster id. Fails if this program does not support the format of the state.
pub(crate) fn decode_cluster(value: &[u8]) -> Result<ClusterId, ReadError> {
    match value.split_first() {
        Some((1..=STATE_FORMAT, id)) => ClusterId::from_wire(id).map_err(|error| error.to_string()),
        Some((format, _)) => Err(format!("state format {format} is unknown; run the release that last wrote it")),
        None => Err("the record is empty".to_owned()),
    }
    .map_err(|why| ReadError::Damaged { what: format!("invalid cluster id: {why}") })
}
