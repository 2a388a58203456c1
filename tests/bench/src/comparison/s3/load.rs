//! The clients of the S3 benchmark. They only call the kernel and `memcmp` for each byte, so they are cheap even in an
//! unoptimized build.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use cairn_tests::s3_client::{Condition, PayloadSigning, S3Client};
use cairn_tests::workload::random_bytes;

use super::measurement::S3Measurement;
use super::row::{ObjectSize, Operation, S3Row};
use super::server::Server;
use crate::comparison::system_error::SystemError;
use crate::cpu_time;

const BUCKET: &str = "bench";
/// Maximum amount of data that one PUT row writes.
const MAX_PUT_BYTES: usize = 1 << 30;
/// Maximum number of objects that one PUT row writes. MinIO needs two blocks on each drive for even the smallest.
const MAX_PUT_OBJECTS: usize = 30_000;
/// Number of clients that prepare the objects for GET rows.
const PREPARING_CLIENTS: usize = 8;
/// Distance between the offsets in [`contents`] at which consecutive objects begin.
const OBJECT_STEP_BYTES: usize = 64;
/// Number of objects after which contents repeat.
const DISTINCT_OBJECTS: usize = 1 << 16;
const SEED: u64 = 7;

/// Returns the incompressible bytes of which every object is a slice.
pub(super) fn contents() -> Vec<u8> {
    random_bytes(SEED, ObjectSize::Large.bytes() + DISTINCT_OBJECTS * OBJECT_STEP_BYTES)
}

/// The numbered objects of one size on one server.
pub(super) struct Load<'a> {
    server: &'a Server,
    pub(super) size: ObjectSize,
    contents: &'a [u8],
    /// The objects with lower numbers exist.
    written: usize,
    is_prepared_for_reads: bool,
}

impl<'a> Load<'a> {
    /// Creates the bucket and writes one object, so that no row includes the server's first use of its storage.
    pub(super) fn start(server: &'a Server, size: ObjectSize, contents: &'a [u8]) -> Result<Self, SystemError> {
        let mut load = Self { server, size, contents, written: 0, is_prepared_for_reads: false };
        load.client().create_bucket(BUCKET).map_err(|error| load.failed("creating the bucket", &error))?;
        load.put_next(&mut load.client())?;
        Ok(load)
    }

    pub(super) fn client(&self) -> S3Client {
        S3Client::new(self.server.endpoint.clone(), PayloadSigning::Unsigned)
    }

    /// Writes one new object.
    pub(super) fn put_next(&mut self, client: &mut S3Client) -> Result<(), SystemError> {
        self.put(client, self.written)?;
        self.written += 1;
        Ok(())
    }

    pub(super) fn measure(&mut self, row: S3Row, round: usize, time: Duration) -> Result<S3Measurement, SystemError> {
        let numbers = match row.operation {
            Operation::Put => self.written..self.written + MAX_PUT_OBJECTS.min(MAX_PUT_BYTES / self.size.bytes()),
            Operation::Get => self.prepare_reads().map(|()| 0..usize::MAX)?,
        };
        // Earlier writes must not be charged to this row.
        nix::unistd::sync();
        let (before, start) = (self.cpu_times(), Instant::now());
        let requests = self.run(row.operation, row.clients, numbers, time)?;
        let (seconds, after) = (start.elapsed().as_secs_f64(), self.cpu_times());
        let used = after.iter().map(|(kind, time)| (*kind, time.saturating_sub(before[kind]).as_secs_f64()));
        Ok(S3Measurement { system: self.server.system, row, round, requests, seconds, cpu_seconds: used.collect() })
    }

    /// Writes any objects that GET rows lack, and reads all once, so that the page cache is equally warm whether or not
    /// the server writes through it.
    fn prepare_reads(&mut self) -> Result<(), SystemError> {
        if !self.is_prepared_for_reads {
            let count = self.size.objects_to_read();
            self.run(Operation::Put, PREPARING_CLIENTS, self.written..count, Duration::MAX)?;
            self.run(Operation::Get, PREPARING_CLIENTS, 0..count, Duration::MAX)?;
            self.is_prepared_for_reads = true;
        }
        Ok(())
    }

    /// Lets the clients take `numbers` in order until none is left or `time` has passed. Returns the number of requests.
    fn run(
        &mut self,
        operation: Operation,
        clients: usize,
        numbers: Range<usize>,
        time: Duration,
    ) -> Result<usize, SystemError> {
        let (next, start) = (AtomicUsize::new(numbers.start), Instant::now());
        let run_client = || {
            let (mut client, mut requests) = (self.client(), 0);
            while start.elapsed() < time {
                match (operation, next.fetch_add(1, Ordering::Relaxed)) {
                    (_, number) if number >= numbers.end => break,
                    (Operation::Put, number) => self.put(&mut client, number)?,
                    (Operation::Get, number) => self.get(&mut client, number % self.size.objects_to_read())?,
                }
                requests += 1;
            }
            Ok(requests)
        };
        let requests = thread::scope(|scope| {
            let threads: Vec<_> = (0..clients).map(|_| scope.spawn(run_client)).collect();
            threads.into_iter().map(|thread| thread.join().expect("a client panicked")).sum::<Result<_, SystemError>>()
        })?;
        if operation == Operation::Put {
            self.written += requests;
        }
        Ok(requests)
    }

    fn object(&self, number: usize) -> (String, &'a [u8]) {
        let start = number % DISTINCT_OBJECTS * OBJECT_STEP_BYTES;
        (format!("{BUCKET}/object-{number}"), &self.contents[start..start + self.size.bytes()])
    }

    fn put(&self, client: &mut S3Client, number: usize) -> Result<(), SystemError> {
        let (path, bytes) = self.object(number);
        client
            .put(&path, bytes, Condition::Always)
            .map(drop)
            .map_err(|error| self.failed(&format!("PUT {path}"), &error))
    }

    fn get(&self, client: &mut S3Client, number: usize) -> Result<(), SystemError> {
        let (path, bytes) = self.object(number);
        let mut rest = Some(bytes);
        let result = client.get(&path, &mut |piece| rest = rest.and_then(|rest| rest.strip_prefix(piece)));
        match (result, rest) {
            (Ok(()), Some([])) => Ok(()),
            (Ok(()), _) => {
                Err(self.failed(&format!("GET {path}"), &"WRONG RESPONSE: the length or the contents differ"))
            }
            (Err(error), _) => Err(self.failed(&format!("GET {path}"), &error)),
        }
    }

    fn cpu_times(&self) -> BTreeMap<&'static str, Duration> {
        let of_kind = |(kind, prefix): &(&'static str, &str)| {
            let daemons = self.server.daemons.iter().filter(|daemon| daemon.name.starts_with(prefix));
            (*kind, cpu_time::of(&daemons.map(|daemon| daemon.process).collect::<Vec<_>>()))
        };
        let servers = self.server.system.process_kinds().iter().map(of_kind);
        servers.chain([("client", cpu_time::of_current_process()), ("idle", cpu_time::idle())]).collect()
    }

    fn failed(&self, request: &str, error: &dyn std::fmt::Display) -> SystemError {
        SystemError::failed(format!("{request} failed on {}", self.server.system.title()), error)
    }
}
