use std::convert::Infallible;

use cairn_client::{Client, WatchEvent};
use cairn_daemon::process::StopSignals;
use cairn_proto::records::{KeyChange, KeyEvent};
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use serde::Serialize;

use crate::connection::ClusterArguments;
use crate::names::{Name, Role, resolve_or_here};
use crate::output::{console, mtime};

/// Arguments of `cairn watch`.
///
/// The command prints `cairn: watch: ready` on standard error once the watch is established. It also reports missed
/// changes there.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn watch\n  cairn watch 'photos/*' --json")]
pub(crate) struct WatchArguments {
    /// A file, a directory, or a pattern (`*`, `?`, `[..]`, `{a,b}`) in which `*` also matches `/` [default: the
    /// working directory in a mount, or else all keys]
    pattern: Option<String>,

    /// Print one JSON object per line
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// One line of `watch --json` output. The last four fields are null if the key was removed.
#[derive(Debug, Serialize)]
struct ChangeOutput<'a> {
    index: u64,
    key: &'a str,
    change: &'static str,
    uuid: Option<String>,
    serial: Option<u64>,
    size: Option<u64>,
    mtime: Option<String>,
}

impl WatchArguments {
    pub(crate) fn subject(&self) -> String {
        self.pattern
            .as_ref()
            .map_or_else(|| "watch".to_owned(), |pattern| format!("watch {}", console::name_in_message(pattern)))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        // A pattern that matches nothing would look like a quiet cluster.
        let watched = resolve_or_here(&mut self.cluster, self.pattern.as_deref(), Role::PatternRule).await?;
        let stop = StopSignals::listen()?;
        let follow = async |client: &Client| self.follow(client, watched).await;
        tokio::select! {
            () = stop.first() => Ok(ExitStatus::Done),
            outcome = self.cluster.with_client("watch", follow) => match outcome? {},
        }
    }

    async fn follow(&self, client: &Client, watched: Name) -> Result<Infallible, Failure> {
        let watched = &watched.or_directory(&client.view()).await?;
        let mut watch = client.watch(&watched.tree_pattern());
        let mut is_disconnected = false;
        loop {
            let event = watch.next().await?;
            let was_disconnected = std::mem::replace(&mut is_disconnected, event == WatchEvent::CutOff);
            match event {
                WatchEvent::Begun { .. } => console::message("cairn: watch: ready"),
                WatchEvent::HistoryLost { .. } => {
                    console::message("cairn: watch: changes were missed; list the keys again; ready");
                }
                WatchEvent::CutOff => console::message("cairn: watch: no master responds; retrying"),
                WatchEvent::Changes { changes, .. } => {
                    if was_disconnected {
                        console::message("cairn: watch: reconnected; no changes were missed");
                    }
                    self.print(watched, &changes)?;
                }
            }
        }
    }

    fn print(&self, watched: &Name, changes: &[KeyChange]) -> Result<(), Failure> {
        for change in changes {
            if self.json {
                console::json(&ChangeOutput::new(change))?;
            } else {
                console::line(format_args!("{:<10} {}", name(&change.event), watched.printed(change.key.as_str())))?;
            }
        }
        console::flush()
    }
}

impl<'a> ChangeOutput<'a> {
    fn new(change: &'a KeyChange) -> Self {
        let entry = change.event.entry();
        Self {
            index: change.index,
            key: change.key.as_str(),
            change: name(&change.event),
            uuid: entry.map(|entry| entry.blob.to_string()),
            serial: entry.map(|entry| entry.serial),
            size: entry.map(|entry| entry.size_bytes),
            mtime: entry.map(|entry| mtime(&entry.attributes)),
        }
    }
}

const fn name(event: &KeyEvent) -> &'static str {
    match event {
        KeyEvent::Created(_) => "created",
        KeyEvent::Replaced(_) => "replaced",
        KeyEvent::Attributes(_) => "attributes",
        KeyEvent::Removed => "removed",
    }
}

#[cfg(test)]
mod tests {
    use super::ChangeOutput;
    use cairn_proto::ids::BlobId;
    use cairn_proto::records::{Attributes, Key, KeyChange, KeyEntry, KeyEvent};

    #[test]
    fn json_fields_are_stable() {
        let attributes =
            Attributes { mode: 0o644, uid: 1000, gid: 100, mtime_seconds: 1_700_000_000, mtime_nanoseconds: 42 };
        let entry = KeyEntry {
            blob: BlobId::from_bytes([2; 16]),
            serial: 7,
            size_bytes: 12_345,
            attributes,
            file: 7,
            grown_since: 7,
        };
        let json = |event| {
            let change = KeyChange { index: 9, key: Key::try_from("a b").unwrap(), event };
            serde_json::to_string(&ChangeOutput::new(&change)).unwrap()
        };
        let rest = r#""uuid":"02020202-0202-0202-0202-020202020202","serial":7,"size":12345,"mtime":"2023-11-14T22:13:20.000000042Z"}"#;
        for (event, change) in [
            (KeyEvent::Created(entry), "created"),
            (KeyEvent::Replaced(entry), "replaced"),
            (KeyEvent::Attributes(entry), "attributes"),
        ] {
            assert_eq!(json(event), format!(r#"{{"index":9,"key":"a b","change":"{change}",{rest}"#));
        }
        assert_eq!(
            json(KeyEvent::Removed),
            r#"{"index":9,"key":"a b","change":"removed","uuid":null,"serial":null,"size":null,"mtime":null}"#
        );
    }
}
