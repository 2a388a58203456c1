//! Erasure coding layouts and their validation.

use std::fmt;
use std::str::FromStr;

/// Maximum number of data plus code chunks. A chunk index fits in one byte, and index 255 is never used.
pub const MAX_CHUNKS: u32 = 255;
/// Minimum cell size.
pub const MIN_CELL_BYTES: u32 = 4 << 10;
/// Maximum cell size.
pub const MAX_CELL_BYTES: u32 = 4 << 20;
/// Every cell size is a multiple of this, so that cells start on cache lines.
const CELL_ALIGNMENT_BYTES: u32 = 64;

const DEFAULT_CELL_SIZE_BYTES: u32 = 64 << 10;
const DEFAULT_STRIPE_SIZE_BYTES: u64 = 64 << 20;

/// An erasure coding layout: N data chunks, M code chunks, a cell size and a stripe size. Validated on construction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Layout {
    data: u32,
    code: u32,
    cell_size_bytes: u32,
    stripe_size_bytes: u64,
}

/// Error returned for invalid layout parameters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLayout {
    /// The number of data chunks is 0.
    #[error("the number of data chunks must be at least 1")]
    NoDataChunk,
    /// The total number of chunks exceeds [`MAX_CHUNKS`].
    #[error("{data}+{code} has too many chunks; the maximum is {MAX_CHUNKS} in total")]
    TooManyChunks {
        /// The requested number of data chunks.
        data: u32,
        /// The requested number of code chunks.
        code: u32,
    },
    /// The cell size is out of range or not a multiple of 64.
    #[error(
        "cell size {cell_size_bytes} is not allowed; use a multiple of {CELL_ALIGNMENT_BYTES} from \
         {MIN_CELL_BYTES} to {MAX_CELL_BYTES} bytes"
    )]
    CellSize {
        /// The requested cell size.
        cell_size_bytes: u32,
    },
    /// The stripe is smaller than one row.
    #[error("stripe size {stripe_size_bytes} is too small; it must hold at least one row ({row_size_bytes} bytes)")]
    StripeTooSmall {
        /// The requested stripe size.
        stripe_size_bytes: u64,
        /// The size of one row in this layout.
        row_size_bytes: u64,
    },
    /// The number of rows per stripe does not fit in 32 bits.
    #[error(
        "stripe size {stripe_size_bytes} is too large; it must hold at most 2^32 - 1 rows of {row_size_bytes} bytes"
    )]
    StripeTooLarge {
        /// The requested stripe size.
        stripe_size_bytes: u64,
        /// The size of one row in this layout.
        row_size_bytes: u64,
    },
    /// The text is not of the form `N+M`.
    #[error("'{text}' is not a valid layout; write data+code, such as 4+2")]
    Text {
        /// The text that failed to parse.
        text: String,
    },
}

impl Layout {
    /// The default layout: 4+2 with 64 KiB cells and 64 MiB stripes.
    pub const DEFAULT: Self = Self {
        data: 4,
        code: 2,
        cell_size_bytes: DEFAULT_CELL_SIZE_BYTES,
        stripe_size_bytes: DEFAULT_STRIPE_SIZE_BYTES,
    };

    /// Validates the parameters and creates a layout.
    pub fn new(data: u32, code: u32, cell_size_bytes: u32, stripe_size_bytes: u64) -> Result<Self, InvalidLayout> {
        if data == 0 {
            return Err(InvalidLayout::NoDataChunk);
        }
        if data.checked_add(code).is_none_or(|chunks| chunks > MAX_CHUNKS) {
            return Err(InvalidLayout::TooManyChunks { data, code });
        }
        if !(MIN_CELL_BYTES..=MAX_CELL_BYTES).contains(&cell_size_bytes)
            || !cell_size_bytes.is_multiple_of(CELL_ALIGNMENT_BYTES)
        {
            return Err(InvalidLayout::CellSize { cell_size_bytes });
        }
        let row_size_bytes = u64::from(data) * u64::from(cell_size_bytes);
        match stripe_size_bytes / row_size_bytes {
            0 => Err(InvalidLayout::StripeTooSmall { stripe_size_bytes, row_size_bytes }),
            rows if u32::try_from(rows).is_err() => {
                Err(InvalidLayout::StripeTooLarge { stripe_size_bytes, row_size_bytes })
            }
            _ => Ok(Self { data, code, cell_size_bytes, stripe_size_bytes }),
        }
    }

    /// Returns this layout with a different cell size.
    pub fn with_cell_size(self, cell_size_bytes: u32) -> Result<Self, InvalidLayout> {
        Self::new(self.data, self.code, cell_size_bytes, self.stripe_size_bytes)
    }

    /// Returns this layout with a different stripe size.
    pub fn with_stripe_size(self, stripe_size_bytes: u64) -> Result<Self, InvalidLayout> {
        Self::new(self.data, self.code, self.cell_size_bytes, stripe_size_bytes)
    }

    /// Returns the number of data chunks (N).
    pub const fn data(&self) -> usize {
        self.data as usize
    }

    /// Returns the number of code chunks (M). Data survives the loss of any M chunks.
    pub const fn code(&self) -> usize {
        self.code as usize
    }

    /// Returns the total number of chunks (N + M).
    pub const fn chunks(&self) -> usize {
        self.data() + self.code()
    }

    /// Returns how many chunks a segment may be missing when it is committed: M - 1, or 0 without code chunks. One code
    /// chunk is kept spare so that the next node failure loses no data.
    pub const fn most_holes(&self) -> usize {
        self.code().saturating_sub(1)
    }

    /// Returns the payload size of a full cell.
    pub const fn cell_size_bytes(&self) -> usize {
        self.cell_size_bytes as usize
    }

    /// Returns the configured stripe size. A stripe holds as many whole rows as fit in this size.
    pub const fn stripe_size_bytes(&self) -> u64 {
        self.stripe_size_bytes
    }

    /// Returns the number of user bytes in a full row of N cells.
    pub const fn row_size_bytes(&self) -> usize {
        self.data() * self.cell_size_bytes()
    }

    /// Returns the number of rows in a full stripe, which is at least 1.
    pub fn rows_per_stripe(&self) -> u32 {
        u32::try_from(self.stripe_size_bytes / self.row_size_u64())
            .expect("`new` checked that the row count fits in 32 bits")
    }

    pub(crate) fn row_size_u64(&self) -> u64 {
        u64::from(self.data) * u64::from(self.cell_size_bytes)
    }
}

impl Default for Layout {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// Formats the data and code chunk counts, such as `4+2`. Omits the cell and stripe sizes.
impl fmt::Display for Layout {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}+{}", self.data, self.code)
    }
}

/// Parses `4+2` or `4 + 2`, using the default cell and stripe sizes.
impl FromStr for Layout {
    type Err = InvalidLayout;

    fn from_str(text: &str) -> Result<Self, InvalidLayout> {
        let number =
            |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok()).flatten();
        let (data, code) = text
            .split_once('+')
            .and_then(|(data, code)| Some((number(data.trim())?, number(code.trim())?)))
            .ok_or_else(|| InvalidLayout::Text { text: text.to_owned() })?;
        Self::new(data, code, DEFAULT_CELL_SIZE_BYTES, DEFAULT_STRIPE_SIZE_BYTES)
    }
}
