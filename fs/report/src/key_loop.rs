//! The loop of the commands that work on many keys. It limits concurrency, reports failures and decides when to stop.

use std::fmt::Display;
use std::pin::pin;

use cairn_client::ClientError;
use futures_util::{Stream, StreamExt};

use crate::exit_status::ExitStatus;
use crate::failure::Failure;
use crate::reporter::Reporter;

/// One command's work on many keys. It continues after a key fails, unless the others would fail for the same reason.
pub struct KeyLoop<'a> {
    reporter: &'a dyn Reporter,
    command: &'static str,
    concurrent_keys: usize,
    also_stops_at: fn(&ClientError) -> bool,
    failed_keys: u64,
    status: ExitStatus,
}

impl<'a> KeyLoop<'a> {
    /// Creates a loop that stops if the masters do not respond, or no longer accept the session or the access key.
    pub fn new(reporter: &'a dyn Reporter, command: &'static str, concurrent_keys: usize) -> Self {
        Self { reporter, command, concurrent_keys, also_stops_at: |_| false, failed_keys: 0, status: ExitStatus::Done }
    }

    /// Adds the errors that would recur for every key of this command.
    #[must_use]
    pub fn also_stopping_at(self, also_stops_at: fn(&ClientError) -> bool) -> Self {
        Self { also_stops_at, ..self }
    }

    /// Runs `work` on the keys concurrently, and passes each result to `count`, which fails if the key did.
    /// A failure that stops the loop cancels the keys in flight.
    pub async fn run<K: Display, T, R>(
        &mut self,
        keys: impl Stream<Item = (K, T)>,
        work: impl AsyncFn(&K, T) -> R,
        mut count: impl FnMut(&K, R) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let work = &work;
        let results = keys.map(|(key, value)| async move { (work(&key, value).await, key) });
        let mut results = pin!(results.buffer_unordered(self.concurrent_keys));
        while let Some((result, key)) = results.next().await {
            count(&key, result).or_else(|failure| self.fail(&key.to_string(), failure))?;
        }
        Ok(())
    }

    /// Reports and counts the failure of `key`. If the command must stop, names the key and returns the failure.
    pub fn fail(&mut self, key: &str, failure: Failure) -> Result<(), Failure> {
        if matches!(&failure, Failure::Client(error) if stops_every_command(error) || (self.also_stops_at)(error)) {
            let (command, key) = (self.command, self.reporter.name(key));
            self.reporter
                .note(&format_args!("{command}: stopped because {key} failed; other keys may or may not be done"));
            return Err(failure);
        }
        self.reporter.key_failed(self.command, key, &failure);
        self.status = failure.exit_status();
        self.failed_keys += 1;
        Ok(())
    }

    pub fn failed_keys(&self) -> u64 {
        self.failed_keys
    }

    /// Returns the exit code of the last failure, or success if there was none.
    pub fn status(&self) -> ExitStatus {
        self.status
    }
}

/// Returns whether the client has lost its access to the masters.
pub fn stops_every_command(error: &ClientError) -> bool {
    error.is_no_answer() || matches!(error, ClientError::NotAuthenticated { .. })
}

/// Returns whether the cluster accepts no new data, under any key.
pub fn stops_uploads(error: &ClientError) -> bool {
    matches!(error, ClientError::NoSpace { .. } | ClientError::TooFewNodes { .. }) && !error.is_quota_exceeded()
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;
    use std::fmt::Display;

    use futures_util::stream;

    use super::{ClientError, ExitStatus, Failure, KeyLoop, stops_uploads};
    use crate::reporter::{Counter, Reporter};

    struct Silent;

    impl Reporter for Silent {
        fn name<'a>(&self, name: &'a str) -> Cow<'a, str> {
            name.into()
        }

        fn note(&self, _: &dyn Display) {}

        fn warning(&self, _: &dyn Display) {}

        fn key_failed(&self, _: &str, _: &str, _: &Failure) {}

        fn counter(&self, _: &str) -> Box<dyn Counter> {
            unreachable!("the loop counts no progress")
        }
    }

    /// Runs four keys, of which the third fails with `error`. Returns the exit code, and the number of successes.
    async fn run(mut key_loop: KeyLoop<'_>, error: ClientError) -> (Result<ExitStatus, ExitStatus>, u32) {
        let results = [Ok(()), Err(ClientError::KeyExists { key: String::new() }), Err(error), Ok(())];
        let (keys, mut done) = (stream::iter(results.into_iter().enumerate()), 0);
        let ended = key_loop.run(keys, async |_, result| result, |_, result| Ok(result.map(|()| done += 1)?)).await;
        (ended.map(|()| key_loop.status()).map_err(|failure| failure.exit_status()), done)
    }

    #[tokio::test]
    async fn only_a_failure_that_would_recur_stops_the_loop() {
        let (new, full) = (|| KeyLoop::new(&Silent, "test", 1), || ClientError::NoSpace { why: String::new() });
        assert_eq!(run(new(), full()).await, (Ok(ExitStatus::Failed), 2));
        assert_eq!(run(new().also_stopping_at(stops_uploads), full()).await, (Err(ExitStatus::Failed), 1));
        let outage = ClientError::Unavailable { what: "test", why: String::new() };
        assert_eq!(run(new(), outage).await, (Err(ExitStatus::NotReady), 1));
    }
}
