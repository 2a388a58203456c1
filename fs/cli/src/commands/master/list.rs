use cairn_proto::ids::MasterId;
use cairn_proto::wire::MasterStatus;
use cairn_report::{ExitStatus, Failure, id_text, master_state};
use comfy_table::Cell;
use serde::Serialize;

use crate::connection::QueryArguments;
use crate::output::{number, plain_table};

/// A master in the output of `cairn master list --json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct MasterLine {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) address: String,
    state: &'static str,
    pub(crate) role: &'static str,
    elected: bool,
    raft_leader: bool,
    applied_index: Option<u64>,
    disk: String,
}

/// Prints the Raft leader's view of the group, or another master's view if there is no leader.
pub(super) async fn run(query: QueryArguments) -> Result<ExitStatus, Failure> {
    let masters = query.cluster.open("master list").await?.masters().await?;
    let lines: Vec<MasterLine> = masters.into_iter().map(MasterLine::from).collect();
    query.print(&lines, || text(&lines))
}

impl From<MasterStatus> for MasterLine {
    fn from(master: MasterStatus) -> Self {
        Self {
            state: master_state(master.state()),
            id: master.id,
            name: master.name,
            address: master.address,
            role: if master.voter { "voter" } else { "learner" },
            elected: master.elected,
            raft_leader: master.raft_leader,
            applied_index: master.applied_index,
            disk: id_text(MasterId::from_wire(&master.disk)),
        }
    }
}

fn text(lines: &[MasterLine]) -> String {
    let mut rows = plain_table(&["ID", "NAME", "ADDRESS", "STATE", "ROLE", ""]);
    for line in lines {
        let marks = match (line.elected, line.raft_leader) {
            (true, true) => "elected",
            (true, false) => "elected, not Raft leader",
            (false, true) => "Raft leader",
            (false, false) => "",
        };
        let words = [&line.name, &line.address, line.state, line.role, marks];
        rows.add_row(std::iter::once(number(line.id)).chain(words.map(Cell::new)));
    }
    rows.to_string()
}

#[cfg(test)]
mod tests {
    use super::{MasterLine, text};
    use cairn_proto::wire::{MasterState, MasterStatus};

    fn line() -> MasterLine {
        MasterLine::from(MasterStatus {
            id: 4,
            name: "master-4".to_owned(),
            address: "a:4".to_owned(),
            state: MasterState::Active.into(),
            elected: true,
            raft_leader: true,
            applied_index: Some(9),
            voter: false,
            disk: vec![0; 16].into(),
            room: None,
            program: String::new(),
            lapsed: false,
            damaged: false,
            lag: None,
            ..MasterStatus::default()
        })
    }

    #[test]
    fn json_fields_are_stable() {
        assert_eq!(
            serde_json::to_string(&line()).unwrap(),
            r#"{"id":4,"name":"master-4","address":"a:4","state":"active","role":"learner","elected":true,"raft_leader":true,"applied_index":9,"disk":"00000000-0000-0000-0000-000000000000"}"#
        );
    }

    #[test]
    fn unknown_values_are_null() {
        let unreported =
            MasterStatus { state: MasterState::Unknown.into(), applied_index: None, ..MasterStatus::default() };
        let shown = serde_json::to_string(&MasterLine::from(unreported)).unwrap();
        assert!(shown.contains(r#""state":"unknown""#) && shown.contains(r#""applied_index":null"#), "{shown}");
    }

    #[test]
    fn text_marks_the_elected_master() {
        let shown = text(&[line()]);
        assert!(shown.contains("master-4") && shown.contains("learner") && shown.contains("elected"), "{shown}");
    }
}
