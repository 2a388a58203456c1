use cairn_proto::ids::SegmentId;

use super::Reconstruction;
use super::planning::plan_move;
use super::work::Ending;
use crate::failure::Failure;
use crate::jobs::rebalancing::Move;
use crate::store::StoreSession;

impl Reconstruction {
    /// Returns true if no chunk is missing, no work is queued or in flight, and background jobs are not paused.
    pub fn is_idle(&self) -> bool {
        let queue = self.queue.lock();
        queue.is_idle() && queue.awaited() == 0 && !self.nodes.are_held()
    }

    /// Moves a chunk of a healthy segment to another node. Returns false if the segment is busy or has changed, or if
    /// the move failed.
    pub(in crate::jobs) async fn move_chunk(&self, id: SegmentId, wanted: Move) -> Result<bool, Failure> {
        if !self.queue.lock().claim(id) {
            return Ok(false);
        }
        let moved = self.move_claimed(id, wanted).await;
        self.queue.lock().done(id);
        moved
    }

    async fn move_claimed(&self, id: SegmentId, wanted: Move) -> Result<bool, Failure> {
        let now_ms = self.clock.unix_ms();
        let plan =
            |session: &mut StoreSession| plan_move(session, id, &wanted, |place| self.place_state(place), now_ms);
        let planned = self.ledger.transact(plan).await?;
        match planned.result {
            Some(moving) => Ok(self.carry_out(&moving, planned.index).await? == Ending::Made),
            None => Ok(false),
        }
    }
}
