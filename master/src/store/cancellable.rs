use std::io;

use cairn_proto::spawn_blocking;
use tokio_util::sync::CancellationToken;

/// Runs `work` on a blocking thread, and cancels its token if the returned future is dropped. Without cancellation, the
/// thread would delay process exit. Fails if `work` panics.
pub(crate) async fn run_cancellable<T: Send + 'static>(
    work: impl FnOnce(&CancellationToken) -> T + Send + 'static,
) -> io::Result<T> {
    let cancel = CancellationToken::new();
    let _cancel_on_drop = cancel.clone().drop_guard();
    spawn_blocking(move || work(&cancel)).await.map_err(io::Error::other)
}
