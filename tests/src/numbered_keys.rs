//! Creates and visits many numbered keys with concurrent clients.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use cairn_fs::client::{Client, ClientError, ClientOptions, Precondition};
use cairn_proto::records::{Attributes, Key};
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
pub fn for_each<F, Fut>(masters: &[String], numbers: Range<u32>, work: F) -> Result<Duration, ClientError>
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

/// Creates an empty file for each number, such as `key-00000017` for 17.
///
/// # Panics
/// If the Tokio runtime cannot be created.
pub fn create_keys(masters: &[String], numbers: Range<u32>) -> Result<(), ClientError> {
    for_each(masters, numbers, |client, number| create_file(client, number, &[])).map(drop)
}

/// Creates the file for `number` with the given contents.
pub async fn create_file(client: Client, number: u32, bytes: &[u8]) -> Result<(), ClientError> {
    let attributes = Attributes { mode: 0o644, ..Attributes::default() };
    let mut writer = client.writer(key(number), Precondition::Absent, None);
    writer.write(bytes).await?;
    writer.commit(attributes).await.map(drop)
}

/// Returns the key of the file for `number`.
pub fn key(number: u32) -> Key {
    Key::try_from(format!("key-{number:08}")).expect("the generated key is valid")
}
