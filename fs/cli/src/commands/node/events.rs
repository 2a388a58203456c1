use std::time::{Duration, UNIX_EPOCH};

use cairn_client::Client;
use cairn_health::Event;
use cairn_proto::ids::NodeId;
use cairn_report::{ExitStatus, Failure};
use clap::Args;

use super::selector::NodeSelector;
use crate::connection::QueryArguments;
use crate::output::plain_table;

/// Arguments of `cairn node events`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn node events node-3")]
pub(crate) struct EventsArguments {
    #[command(flatten)]
    pub(super) node: NodeSelector,

    #[command(flatten)]
    query: QueryArguments,
}

impl EventsArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let ask = async |client: &Client| {
            // Accept a full id without a lookup: a removed node is no longer listed, but its events remain.
            let id = match self.node.text().parse::<NodeId>() {
                Ok(id) => id,
                Err(_) => self.node.find(client).await?.id,
            };
            Ok::<_, Failure>(client.node_events(id).await?)
        };
        let events = self.query.cluster.with_client("node events", ask).await?;
        let events: Vec<Event> = events.into_iter().map(Event::from).collect();
        self.query.print(&events, || text(&events))
    }
}

fn text(events: &[Event]) -> String {
    let mut table = plain_table(&["TIME", "EVENT", "DETAIL"]);
    for event in events {
        let at = UNIX_EPOCH + Duration::from_millis(event.at_ms);
        table.add_row([humantime::format_rfc3339_seconds(at).to_string(), event.what.clone(), event.detail.clone()]);
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::{Event, text};
    use cairn_proto::wire::{NodeEvent, NodeEventKind};

    fn event(at_ms: u64, kind: NodeEventKind, detail: &str) -> Event {
        NodeEvent { at_ms, kind: kind.into(), detail: detail.to_owned() }.into()
    }

    #[test]
    fn json_fields_are_stable() {
        let event = event(5, NodeEventKind::NewData, "without the data it had");
        let expected = r#"{"at_ms":5,"what":"new-data","detail":"without the data it had"}"#;
        assert_eq!(serde_json::to_string(&event).unwrap(), expected);
    }

    #[test]
    fn text_lists_oldest_events_first_with_their_time() {
        let shown = text(&[event(0, NodeEventKind::Joined, "at a:1"), event(60_000, NodeEventKind::Missed, "")]);
        let lines: Vec<&str> = shown.lines().collect();
        assert!(lines[0].contains("TIME") && lines[1].contains("1970-01-01T00:00:00Z"), "{shown}");
        assert!(lines[1].contains("joined") && lines[1].contains("at a:1") && lines[2].contains("missed"), "{shown}");
    }
}
