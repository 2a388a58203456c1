//! The database workload, which updates one record per transaction with the default settings of `sqlite3`.

use std::io;
use std::path::PathBuf;
use std::process::Command;

use super::deadline::Deadline;
use super::round_error::RoundError;

const RECORDS: u32 = 5000;
const RECORD_BYTES: u32 = 800;
/// Distance between the records of consecutive transactions, which puts them on different pages.
const RECORD_STEP: u32 = 97;
/// Number of transactions per process. The deadline is checked between processes.
const BATCH_TRANSACTIONS: u32 = 20;

#[derive(Debug)]
pub(super) struct Database(PathBuf);

impl Database {
    /// Creates a database of about 4 MB.
    pub(super) fn create(path: PathBuf) -> Result<Self, RoundError> {
        let database = Self(path);
        database.execute(&format!(
            "create table t as select 0 updates, randomblob({RECORD_BYTES}) data from generate_series(1, {RECORDS})"
        ))?;
        Ok(database)
    }

    /// Commits up to `count` transactions, and returns their number.
    pub(super) fn update(&self, count: u32, deadline: Deadline) -> Result<u64, RoundError> {
        let statement = |number: u32| {
            let record = number * RECORD_STEP % RECORDS + 1;
            format!("update t set updates = updates + 1, data = randomblob({RECORD_BYTES}) where rowid = {record};")
        };
        let mut done = 0;
        while done < count && !deadline.has_passed() {
            let end = count.min(done + BATCH_TRANSACTIONS);
            self.execute(&(done..end).map(statement).collect::<String>())?;
            done = end;
        }
        Ok(done.into())
    }

    /// Verifies that the database is intact, and has the changes of all `transactions`.
    pub(super) fn check(&self, transactions: u64) -> Result<(), RoundError> {
        let found = self.execute("pragma integrity_check; select sum(updates) from t")?;
        if found == format!("ok\n{transactions}\n") { Ok(()) } else { Err(RoundError::WrongBytes(self.0.clone())) }
    }

    fn execute(&self, statements: &str) -> Result<String, RoundError> {
        let execute = || {
            let mut command = Command::new("sqlite3");
            let output = command.args(["-bail", "-init", "/dev/null"]).arg(&self.0).arg(statements).output();
            let output = output.map_err(|error| io::Error::other(format!("cannot run sqlite3: {error}")))?;
            if !output.status.success() {
                return Err(io::Error::other(format!("sqlite3 failed: {}", String::from_utf8_lossy(&output.stderr))));
            }
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        };
        execute().map_err(RoundError::at(&self.0))
    }
}
