use bytes::Bytes;
use cairn_codec::{Coder, Layout};

/// Rank of a chunk as a source for reads. Better sources sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChunkHealth {
    /// The chunk has no recent failure. A shorter distance ranks higher.
    Good {
        /// Distance to the chunk's node, computed from locality labels.
        distance: usize,
    },
    /// The chunk or its node failed recently.
    RecentlyFailed,
    /// No node stores the chunk.
    Gone,
}

#[derive(Debug, Clone)]
enum Cell {
    /// The row is too short to have this cell.
    Nonexistent,
    Unrequested,
    Requested,
    /// The cell was requested and its response is overdue.
    Late,
    Available(Bytes),
    Failed,
}

/// The next action in reading a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum GatherStep {
    /// Every wanted cell has arrived or can be decoded.
    Finish,
    /// Request the cells of these chunks.
    Request(Vec<usize>),
    /// Wait for the requests in flight.
    Wait,
    /// No request is in flight, and too few cells are available to decode the row.
    TooFew {
        /// Number of available cells.
        found: usize,
    },
}

/// State machine that selects which cells of a row to request until the wanted ones have arrived or can be decoded.
#[derive(Debug)]
pub(crate) struct RowGather {
    layout: Layout,
    row_length: usize,
    wanted: Vec<usize>,
    cells: Vec<Cell>,
}

impl RowGather {
    /// Starts a row. `wanted` must list only chunks that have a cell in a row of `row_length` bytes.
    pub(crate) fn new(layout: Layout, row_length: usize, wanted: Vec<usize>) -> Self {
        let cell =
            |chunk| if layout.cell_length(row_length, chunk) == 0 { Cell::Nonexistent } else { Cell::Unrequested };
        let cells = (0..layout.chunks()).map(cell).collect();
        Self { layout, row_length, wanted, cells }
    }

    pub(crate) fn arrived(&mut self, chunk: usize, payload: Bytes) {
        self.cells[chunk] = Cell::Available(payload);
    }

    /// Marks a cell as damaged or unavailable.
    pub(crate) fn failed(&mut self, chunk: usize) {
        if matches!(self.cells[chunk], Cell::Requested | Cell::Late | Cell::Unrequested) {
            self.cells[chunk] = Cell::Failed;
        }
    }

    /// Marks a requested cell as overdue, so that the next step requests other cells instead.
    pub(crate) fn late(&mut self, chunk: usize) {
        if matches!(self.cells[chunk], Cell::Requested) {
            self.cells[chunk] = Cell::Late;
        }
    }

    /// Returns the chunks whose cells are overdue.
    pub(crate) fn late_chunks(&self) -> impl Iterator<Item = usize> {
        (0..self.cells.len()).filter(|chunk| matches!(self.cells[*chunk], Cell::Late))
    }

    /// Allows the cell to be requested again, later or from another node.
    pub(crate) fn retry(&mut self, chunk: usize) {
        if matches!(self.cells[chunk], Cell::Failed | Cell::Requested | Cell::Late) {
            self.cells[chunk] = Cell::Unrequested;
        }
    }

    /// Returns the number of cells usable for decoding: received cells and cells known to be zeros.
    pub(crate) fn available(&self) -> usize {
        self.count(|cell| matches!(cell, Cell::Available(_) | Cell::Nonexistent))
    }

    /// Returns the next action, and marks the cells in it as requested.
    pub(crate) fn step(&mut self, health: impl Fn(usize) -> ChunkHealth) -> GatherStep {
        let available = self.available();
        let missing: Vec<usize> =
            self.wanted.iter().copied().filter(|chunk| !matches!(self.cells[*chunk], Cell::Available(_))).collect();
        if missing.is_empty() || available >= self.layout.data() {
            return GatherStep::Finish;
        }
        let requests = if !self.is_replicated() && missing.iter().all(|chunk| self.is_likely_to_arrive(*chunk, &health))
        {
            missing.into_iter().filter(|chunk| matches!(self.cells[*chunk], Cell::Unrequested)).collect()
        } else {
            let in_flight = self.count(|cell| matches!(cell, Cell::Requested));
            self.best_unrequested(self.layout.data().saturating_sub(available + in_flight), health)
        };
        if !requests.is_empty() {
            for chunk in &requests {
                self.cells[*chunk] = Cell::Requested;
            }
            return GatherStep::Request(requests);
        }
        if self.count(|cell| matches!(cell, Cell::Requested | Cell::Late)) > 0 {
            GatherStep::Wait
        } else {
            GatherStep::TooFew { found: available }
        }
    }

    /// Wants all data cells if enough cells have arrived to decode them.
    pub(crate) fn want_decodable_cells(&mut self) {
        if self.available() >= self.layout.data() {
            self.wanted.clear();
            self.wanted.extend(0..self.layout.data_cells(self.row_length));
        }
    }

    /// Returns the wanted cells, decoding those that have not arrived. Call this only after [`GatherStep::Finish`].
    pub(crate) fn finish(&self, coder: &Coder) -> Vec<(usize, Bytes)> {
        let (mut found, mut lost) = (Vec::new(), Vec::new());
        for chunk in &self.wanted {
            match &self.cells[*chunk] {
                Cell::Available(payload) => found.push((*chunk, payload.clone())),
                _ => lost.push(*chunk),
            }
        }
        if lost.is_empty() {
            return found;
        }
        let have: Vec<(usize, &[u8])> = self.cells.iter().enumerate().filter_map(available).collect();
        let decoded = coder.reconstruct(self.row_length, &have, &lost).expect("`step` counted N cells or more");
        found.extend(lost.into_iter().zip(decoded.into_iter().map(Bytes::from)));
        found
    }

    /// Returns whether every cell is a copy of the whole row, in which case the nearest one is enough.
    fn is_replicated(&self) -> bool {
        self.count(|cell| matches!(cell, Cell::Nonexistent)) + 1 >= self.layout.data()
    }

    fn is_likely_to_arrive(&self, chunk: usize, health: impl Fn(usize) -> ChunkHealth) -> bool {
        match self.cells[chunk] {
            Cell::Requested => true,
            Cell::Unrequested => matches!(health(chunk), ChunkHealth::Good { .. }),
            _ => false,
        }
    }

    /// Returns the best `count` chunks that were not yet requested: nearest first, data before code, recently failed
    /// last.
    fn best_unrequested(&self, count: usize, health: impl Fn(usize) -> ChunkHealth) -> Vec<usize> {
        let unasked = (0..self.cells.len()).filter(|chunk| matches!(self.cells[*chunk], Cell::Unrequested));
        let mut ranked: Vec<(ChunkHealth, usize)> =
            unasked.map(|chunk| (health(chunk), chunk)).filter(|(health, _)| *health != ChunkHealth::Gone).collect();
        ranked.sort_unstable();
        ranked.into_iter().take(count).map(|(_, chunk)| chunk).collect()
    }

    fn count(&self, which: impl Fn(&Cell) -> bool) -> usize {
        self.cells.iter().filter(|cell| which(cell)).count()
    }
}

fn available((chunk, cell): (usize, &Cell)) -> Option<(usize, &[u8])> {
    match cell {
        Cell::Available(payload) => Some((chunk, payload)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_codec::Layout;

    use super::{ChunkHealth, GatherStep, RowGather};

    const GOOD: ChunkHealth = ChunkHealth::Good { distance: 0 };

    fn full_row(wanted: &[usize]) -> RowGather {
        RowGather::new(Layout::DEFAULT, Layout::DEFAULT.row_size_bytes(), wanted.to_vec())
    }

    fn arrive(row: &mut RowGather, chunk: usize) {
        row.arrived(chunk, Bytes::from_static(b"cell"));
    }

    #[test]
    fn healthy_row_requests_only_data_cells() {
        let mut row = full_row(&[1, 2]);
        assert_eq!(row.step(|_| GOOD), GatherStep::Request(vec![1, 2]));
        assert_eq!(row.step(|_| GOOD), GatherStep::Wait);
        arrive(&mut row, 1);
        arrive(&mut row, 2);
        assert_eq!(row.step(|_| GOOD), GatherStep::Finish);
    }

    #[test]
    fn nearest_copy_is_read() {
        let far_but_two = |chunk| ChunkHealth::Good { distance: usize::from(chunk != 2) };
        let copies = Layout::new(1, 2, 4096, 1 << 20).unwrap();
        let mut row = RowGather::new(copies, 4096, vec![0]);
        assert_eq!(row.step(far_but_two), GatherStep::Request(vec![2]));
        assert_eq!(row.step(far_but_two), GatherStep::Wait);
        row.late(2);
        assert_eq!(row.step(far_but_two), GatherStep::Request(vec![0]));
        arrive(&mut row, 2);
        assert_eq!(row.step(far_but_two), GatherStep::Finish);
        assert_eq!(RowGather::new(copies, 4096, vec![0]).step(|_| GOOD), GatherStep::Request(vec![0]));
        let far_but_five = |chunk| ChunkHealth::Good { distance: usize::from(chunk != 5) };
        assert_eq!(RowGather::new(Layout::DEFAULT, 10, vec![0]).step(far_but_five), GatherStep::Request(vec![5]));
        assert_eq!(full_row(&[0]).step(far_but_five), GatherStep::Request(vec![0]));
    }

    #[test]
    fn failed_cell_is_decoded_from_the_nearest_others() {
        let mut row = full_row(&[0]);
        let far_two = |chunk| if chunk == 2 { ChunkHealth::Good { distance: 1 } } else { GOOD };
        assert_eq!(row.step(far_two), GatherStep::Request(vec![0]));
        row.failed(0);
        assert_eq!(row.step(far_two), GatherStep::Request(vec![1, 3, 4, 5]));
        row.failed(5);
        assert_eq!(row.step(far_two), GatherStep::Request(vec![2]));
        for chunk in [1, 2, 3, 4] {
            arrive(&mut row, chunk);
        }
        assert_eq!(row.step(far_two), GatherStep::Finish);
    }

    #[test]
    fn doubtful_chunk_is_requested_only_when_needed() {
        let mut row = full_row(&[0]);
        let doubtful = |chunk| if chunk == 0 { ChunkHealth::RecentlyFailed } else { GOOD };
        assert_eq!(row.step(doubtful), GatherStep::Request(vec![1, 2, 3, 4]));
        row.failed(1);
        row.failed(2);
        assert_eq!(row.step(doubtful), GatherStep::Request(vec![5, 0]));
    }

    #[test]
    fn late_cell_is_hedged_and_still_accepted() {
        let mut row = full_row(&[0]);
        row.step(|_| GOOD);
        row.late(0);
        assert_eq!(row.step(|_| GOOD), GatherStep::Request(vec![1, 2, 3, 4]));
        arrive(&mut row, 0);
        assert_eq!(row.step(|_| GOOD), GatherStep::Finish);
    }

    #[test]
    fn a_short_row_is_decoded_from_any_copy() {
        let mut row = RowGather::new(Layout::DEFAULT, 10, vec![0]);
        let gone = |chunk| if chunk < 5 { ChunkHealth::Gone } else { GOOD };
        assert_eq!(row.step(gone), GatherStep::Request(vec![5]));
        arrive(&mut row, 5);
        assert_eq!(row.step(gone), GatherStep::Finish);
    }

    #[test]
    fn too_few_cells_are_reported_once_no_request_is_pending() {
        let mut row = full_row(&[0]);
        let gone = |chunk| if chunk < 2 { ChunkHealth::Gone } else { GOOD };
        assert_eq!(row.step(gone), GatherStep::Request(vec![2, 3, 4, 5]));
        row.failed(3);
        assert_eq!(row.step(gone), GatherStep::Wait);
        for chunk in [2, 4, 5] {
            arrive(&mut row, chunk);
        }
        assert_eq!(row.step(gone), GatherStep::TooFew { found: 3 });
        row.retry(3);
        assert_eq!(row.step(gone), GatherStep::Request(vec![3]));
    }
}
