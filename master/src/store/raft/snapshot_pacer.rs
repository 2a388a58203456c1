//! Paces a snapshot by the round trips of the heartbeats to its receiver, so that it yields to other traffic.

use std::time::Duration;

use cairn_proto::transport::BackgroundWindow;
use cairn_proto::wire::SnapshotPiece;
use cairn_proto::wire::snapshot_piece::Piece;
use futures_util::{Stream, StreamExt, stream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The longest round trip by which the rate is calculated, so that a piece never takes as long as a stall.
const MAX_ROUND_TRIP: Duration = cairn_proto::transport::RESPONSE_TIMEOUT;
/// Time by which sending may be ahead of the rate. It exceeds the resolution of the timer.
const BURST: Duration = Duration::from_millis(5);

struct Pacer<S> {
    pieces: S,
    /// The part of the current piece that has yet to be sent.
    rest: bytes::Bytes,
    round_trips: watch::Receiver<Duration>,
    window: BackgroundWindow,
    next_at: Instant,
}

/// Returns `pieces` at the rate of one [`BackgroundWindow`] per round trip, divided so that none exceeds the window.
pub(super) fn paced<S>(pieces: S, mut round_trips: watch::Receiver<Duration>) -> impl Stream<Item = SnapshotPiece>
where
    S: Stream<Item = SnapshotPiece> + Unpin,
{
    // The latest heartbeat has measured the link without this transfer.
    round_trips.mark_changed();
    let (rest, window) = Default::default();
    stream::unfold(Pacer { pieces, rest, round_trips, window, next_at: Instant::now() }, |mut pacer| async move {
        pacer.next().await.map(|piece| (piece, pacer))
    })
}

impl<S: Stream<Item = SnapshotPiece> + Unpin> Pacer<S> {
    async fn next(&mut self) -> Option<SnapshotPiece> {
        if self.rest.is_empty() {
            match self.pieces.next().await? {
                SnapshotPiece { piece: Some(Piece::Data(data)) } => self.rest = data,
                other => return Some(other),
            }
        }
        if self.next_at > Instant::now() + BURST {
            sleep_until(self.next_at).await;
        }
        let (round_trip, is_new) = {
            let latest = self.round_trips.borrow_and_update();
            (*latest, latest.has_changed())
        };
        // The value is zero until the first heartbeat has returned.
        if is_new && !round_trip.is_zero() {
            self.window.record(round_trip, Instant::now());
        }
        let window_bytes = self.window.bytes();
        let length = u32::try_from(self.rest.len()).map_or(window_bytes, |rest| rest.min(window_bytes));
        self.next_at = self.next_at.max(Instant::now()) + round_trip.min(MAX_ROUND_TRIP) * length / window_bytes;
        Some(SnapshotPiece { piece: Some(Piece::Data(self.rest.split_to(length as usize))) })
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Piece, SnapshotPiece, StreamExt, paced, stream, watch};

    const STATE_BYTES: usize = 1 << 20;

    /// Returns the duration of a transfer during which the heartbeats take `round_trip`, and took 10 ms before.
    async fn transfer_time(round_trip: Duration) -> Duration {
        let state: Vec<u8> = std::iter::repeat_with(rand::random).take(STATE_BYTES).collect();
        let piece = |data: &[u8]| SnapshotPiece { piece: Some(Piece::Data(data.to_vec().into())) };
        let (heartbeats, round_trips) = watch::channel(Duration::from_millis(10));
        let mut pieces = std::pin::pin!(paced(stream::iter(state.chunks(100_000).map(piece)), round_trips));
        let (start, mut received) = (Instant::now(), Vec::new());
        while let Some(SnapshotPiece { piece: Some(Piece::Data(data)) }) = pieces.next().await {
            received.extend(data);
            heartbeats.send_replace(round_trip);
        }
        assert!(received == state);
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn snapshot_slows_down_only_while_heartbeats_are_delayed() {
        assert!(transfer_time(Duration::from_millis(10)).await < Duration::from_millis(100));
        assert!(transfer_time(Duration::from_millis(400)).await > Duration::from_secs(20));
    }
}
