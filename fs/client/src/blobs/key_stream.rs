use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use cairn_proto::records::{Key, KeyEntry};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryStreamExt};

use super::task;
use crate::client::Client;
use crate::error::ClientError;

/// Number of keys requested at a time.
const PAGE_KEYS: u32 = 1000;

/// Stream of keys and their entries in key order, returned by [`Blobs::list`](super::Blobs::list).
///
/// The stream fetches one page at a time and ends after its first error. It is not a snapshot: a key that is created or
/// deleted during the listing may be missing, but no key appears twice.
#[non_exhaustive]
#[must_use = "a stream sends no request until it is polled"]
pub struct KeyStream {
    keys: BoxStream<'static, Result<(Key, KeyEntry), ClientError>>,
}

enum Cursor {
    After(Option<Key>),
    End,
}

impl KeyStream {
    pub(super) fn new(client: Client, pattern: String) -> Self {
        let pages =
            stream::try_unfold((client, pattern, Cursor::After(None)), |(client, pattern, cursor)| async move {
                let Cursor::After(start_after) = cursor else { return Ok::<_, ClientError>(None) };
                let (lister, matching) = (client.view(), pattern.clone());
                let page =
                    task::run(async move { lister.list(&matching, start_after.as_ref(), PAGE_KEYS).await }).await?;
                let next = page.continue_after.map_or(Cursor::End, |last| Cursor::After(Some(last)));
                Ok(Some((
                    stream::iter(page.keys).map(|(key, stamped)| Ok((key, stamped.entry))),
                    (client, pattern, next),
                )))
            });
        Self { keys: pages.try_flatten().fuse().boxed() }
    }
}

impl Stream for KeyStream {
    type Item = Result<(Key, KeyEntry), ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.keys.poll_next_unpin(context)
    }
}

impl fmt::Debug for KeyStream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("KeyStream").finish_non_exhaustive()
    }
}
