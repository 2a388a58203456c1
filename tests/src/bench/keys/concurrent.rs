use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use cairn_fs::client::{Client, ClientError, ClientOptions};
use tokio::runtime::Builder;
use tokio::task::JoinSet;

/// Number of clients, each with its own session.
const CLIENTS: usize = 4;
/// Concurrent requests per client, which is the most that a session may have in flight.
const REQUESTS_PER_CLIENT: usize = 64;

/// Runs `work` concurrently for each number. Returns the elapsed time, excluding connection setup.
///
/// # Panics
/// If the Tokio runtime cannot be created.
pub(in crate::bench) fn for_each<F, Fut>(
    masters: &[String],
    numbers: Range<u32>,
    work: F,
) -> Result<Duration, ClientError>
where
    F: Fn(Client, u32) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<(), ClientError>> + Send,
{
    let runtime = Builder::new_current_thread().enable_all().build().expect("cannot create a Tokio runtime");
    runtime.block_on(async {
        let mut clients = Vec::with_capacity(CLIENTS);
        for _ in 0..CLIENTS {
            clients.push(Client::connect(ClientOptions::new(masters.to_vec(), "bench keys")).await?);
        }
        let (next, begun) = (Arc::new(AtomicU32::new(numbers.start)), Instant::now());
        let mut workers: JoinSet<Result<(), ClientError>> = JoinSet::new();
        for client in clients.iter().flat_map(|client| std::iter::repeat_n(client, REQUESTS_PER_CLIENT)) {
            let (client, next, work, end) = (client.clone(), Arc::clone(&next), work.clone(), numbers.end);
            workers.spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= end {
                        return Ok(());
                    }
                    work(client.clone(), number).await?;
                }
            });
        }
        while let Some(done) = workers.join_next().await {
            done.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
        }
        let took = begun.elapsed();
        for client in clients {
            client.close().await;
        }
        Ok(took)
    })
}
