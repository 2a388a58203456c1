//! Key watches. Each watcher receives the changes of the keys that match its pattern, in log order.

mod key_change;
#[cfg(test)]
mod tests;
mod watch_request;
mod watcher;
mod watchers;

pub(crate) use watch_request::WatchRequest;
pub(crate) use watcher::Watcher;
pub(crate) use watchers::Watchers;
