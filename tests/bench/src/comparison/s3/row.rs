use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};

const CLIENT_COUNTS: [usize; 2] = [1, 16];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Put,
    Get,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ObjectSize {
    Small,
    Medium,
    Large,
}

impl ObjectSize {
    pub(super) const ALL: [Self; 3] = [Self::Small, Self::Medium, Self::Large];

    pub(super) const fn bytes(self) -> usize {
        match self {
            Self::Small => 4 << 10,
            Self::Medium => 1 << 20,
            Self::Large => 64 << 20,
        }
    }

    /// Returns the number of objects that GET rows read in a cycle. They far exceed the gateway's cell cache of 64 MiB,
    /// except for small objects, which come from the masters and never enter that cache.
    pub(super) fn objects_to_read(self) -> usize {
        match self {
            Self::Small => 1000,
            Self::Medium => 512,
            Self::Large => 16,
        }
    }

    /// Returns the size as a row's name has it, and as the report has it.
    pub(super) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Small => ("4k", "4 KiB"),
            Self::Medium => ("1m", "1 MiB"),
            Self::Large => ("64m", "64 MiB"),
        }
    }
}

/// One operation on objects of one size by a number of clients. Its name has the form `put-4k-16`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct S3Row {
    pub(super) operation: Operation,
    pub(super) size: ObjectSize,
    pub(super) clients: usize,
}

impl S3Row {
    /// Returns all rows. PUT rows come first, so that GET rows can read their objects.
    pub fn all() -> impl Iterator<Item = Self> {
        [Operation::Put, Operation::Get].into_iter().flat_map(|operation| {
            let of_size = move |size| CLIENT_COUNTS.map(|clients| Self { operation, size, clients });
            ObjectSize::ALL.into_iter().flat_map(of_size)
        })
    }

    /// Returns the unit of the row's rate.
    pub fn unit(self) -> &'static str {
        if self.size == ObjectSize::Small { "requests/s" } else { "MiB/s" }
    }

    /// Returns the amount that one request adds to the rate.
    pub(super) fn units_per_request(self) -> usize {
        if self.size == ObjectSize::Small { 1 } else { self.size.bytes() >> 20 }
    }

    pub(super) fn title(self) -> String {
        let Self { size, clients, .. } = self;
        format!("{} {}, {clients} client{}", self.method(), size.names().1, if clients == 1 { "" } else { "s" })
    }

    fn method(self) -> &'static str {
        match self.operation {
            Operation::Put => "PUT",
            Operation::Get => "GET",
        }
    }
}

impl fmt::Display for S3Row {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}-{}", self.method().to_lowercase(), self.size.names().0, self.clients)
    }
}

impl FromStr for S3Row {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let names = || Self::all().map(|row| row.to_string()).collect::<Vec<_>>().join(", ");
        Self::all().find(|row| row.to_string() == name).ok_or_else(|| format!("unknown row; choose from {}", names()))
    }
}

impl Serialize for S3Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
