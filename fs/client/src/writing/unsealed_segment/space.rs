//! Finds out before the seal whether the nodes have space for a segment.

use futures_util::future::join_all;

use super::{ClientError, REPLACEMENTS_LIMIT, TargetState, UnsealedSegment};

/// The free space without which a node starts no chunk.
const NEW_CHUNK_BYTES: u64 = 1 << 20;

impl UnsealedSegment {
    /// Returns whether a node might refuse the written rows, or `length` more bytes.
    pub(crate) fn may_lack_space(&self, length: usize) -> bool {
        let layout = self.coder.layout();
        let (rows, rest) = (length / layout.row_size_bytes(), length % layout.row_size_bytes());
        let may_lack = |(chunk, state): (usize, &TargetState)| {
            let cells = (rows * layout.cell_size_bytes() + layout.cell_length(rest, chunk)) as u64;
            let more = match state {
                TargetState::Started(..) => cells,
                TargetState::Unstarted(_) if cells > 0 => cells + NEW_CHUNK_BYTES,
                _ => return false,
            };
            state.live_target().is_some_and(|live| self.connection.nodes.space.may_lack(live.node, more))
        };
        self.targets.iter().enumerate().any(may_lack) || matches!(self.check_losses(), Err(ClientError::NoSpace { .. }))
    }

    /// Waits until enough nodes have stored the written rows.
    pub(crate) async fn flush(&mut self) -> Result<(), ClientError> {
        let mut replacements_left = REPLACEMENTS_LIMIT;
        loop {
            let mut flushes = Vec::new();
            for state in &self.targets {
                if let TargetState::Started(_, stream) = state {
                    flushes.push(stream.flush());
                }
            }
            join_all(flushes).await;
            self.mark_failed_relays();
            if self.check_losses().is_ok() {
                return Ok(());
            }
            self.replace_lost_targets(&mut replacements_left).await?;
        }
    }
}
