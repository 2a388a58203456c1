use bytesize::ByteSize;
use cairn_proto::values::field;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The smallest budget.
const MINIMUM: ByteSize = ByteSize::mib(512);
/// Memory of the program and its buffers of fixed size, which `DESIGN.md` lists.
const FIXED_BYTES: usize = 192 << 20;

/// The `memory` setting of a master. Half is for the fixed buffers and the block cache, and a quarter for in-flight
/// mutations. The rest is left to connections, jobs, compactions and the allocator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudget(usize);

impl MemoryBudget {
    /// Returns a budget of `size`, or `None` if that is below 512 MiB.
    pub fn new(size: ByteSize) -> Option<Self> {
        (size >= MINIMUM).then(|| Self(usize::try_from(size.as_u64()).unwrap_or(usize::MAX)))
    }

    pub(crate) fn cache_bytes(self) -> usize {
        self.0 / 2 - FIXED_BYTES
    }

    pub(crate) fn changes_bytes(self) -> usize {
        self.0 / 4
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self(1 << 30)
    }
}

impl<'de> Deserialize<'de> for MemoryBudget {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let size: ByteSize = field::capacity(deserializer)?;
        Self::new(size)
            .ok_or_else(|| Error::custom(format!("memory = {size} is too low; set it to at least {MINIMUM}")))
    }
}

impl Serialize for MemoryBudget {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ByteSize(self.0 as u64).serialize(serializer)
    }
}
