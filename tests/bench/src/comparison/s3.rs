//! The S3 benchmark, which sends the same requests to Cairn's gateway and to MinIO in turn.

mod durability;
mod load;
mod measurement;
mod report;
mod row;
mod server;

use std::time::Duration;

use cairn_tests::binary::{cairn_binary, has_gateway};
use load::Load;
pub use measurement::S3Measurement;
pub use report::S3Report;
pub use row::S3Row;
use row::{ObjectSize, Operation};
pub use server::S3System;
use server::Server;

use super::machine::Machine;
use super::system_error::SystemError;
use super::work_directory::WorkDirectory;

/// Disk space for the two PUT rows of one size with their code chunks, and for the nodes' compactions.
const REQUIRED_GIB: u64 = 6;

/// Options of the S3 benchmark.
#[derive(Debug, Clone)]
pub struct S3Options {
    /// Rows to measure.
    pub rows: Vec<S3Row>,
    /// Systems to measure.
    pub systems: Vec<S3System>,
    /// Time for which the clients of a row start requests.
    pub row_time: Duration,
    /// Number of rounds.
    pub rounds: usize,
}

/// Measures every row, and calls `on_result` with each result. One system runs at a time, and it starts empty for each
/// object size, so that no data has to be deleted.
pub fn compare_s3(
    options: &S3Options,
    on_result: &mut (dyn FnMut(&S3Measurement) + Send),
) -> Result<S3Report, SystemError> {
    if options.systems.contains(&S3System::Cairn) && !has_gateway() {
        let message = "this binary has no S3 gateway; build it with the feature cairn-fs/s3";
        return Err(SystemError::failed(cairn_binary().display().to_string(), &message));
    }
    let work_directory = WorkDirectory::create(REQUIRED_GIB)?;
    let directory = work_directory.directory();
    let peers = options.systems.iter().filter(|system| S3System::PEERS.contains(system));
    let scripts: Vec<_> = peers.map(|system| system.script(directory)).collect();
    for script in &scripts {
        script.run("install")?;
    }
    let mut report = S3Report::new(Machine::detect(&scripts)?);
    let (contents, mut systems) = (load::contents(), options.systems.clone());
    for round in 1..=options.rounds {
        for size in ObjectSize::ALL {
            let rows: Vec<S3Row> = options.rows.iter().copied().filter(|row| row.size == size).collect();
            let traces = round == 1 && rows.iter().any(|row| row.operation == Operation::Put);
            for system in systems.iter().filter(|_| !rows.is_empty()) {
                let server = Server::start(*system, directory)?;
                server.in_its_network(|| {
                    let mut load = Load::start(&server, size, &contents)?;
                    for row in &rows {
                        let measurement = load.measure(*row, round, options.row_time)?;
                        on_result(&measurement);
                        report.measurements.push(measurement);
                    }
                    if traces {
                        report.syncs.push(durability::trace_put(&server, &mut load, directory)?);
                    }
                    Ok(())
                })?;
            }
        }
        systems.reverse();
    }
    Ok(report)
}
