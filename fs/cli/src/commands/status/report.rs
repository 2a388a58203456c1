//! `cairn status`: prints the elected master's view of the cluster.

use cairn_client::{Client, ClientError};
use cairn_health::{
    BackupLine, ClusterStatus, DiskLine, HistoryLine, NodeLine, ProblemKind, PublicAccess, SpaceLine, VersioningLine,
    file_backup_text, older_state_text, settled_status, unreachable_daemons,
};
use cairn_proto::wire::{SettingContradiction, SiblingRight, StatusScope};
use cairn_report::{duration, escape, plural, setting_value, size};

use super::pools::{pool_table, pool_warnings};
use super::queues::{queue_table, queue_warnings};
use crate::connection::QueryArguments;
use crate::invocation::Invocation;
use crate::output::{console, number, plain_table};

/// Returns `cairn status`, which prints the elected master's view of the cluster.
pub(crate) fn status(query: QueryArguments) -> Invocation {
    query.invocation("status", full_status, status_text)
}

async fn full_status(client: &Client) -> Result<ClusterStatus, ClientError> {
    let status = settled_status(client, StatusScope::All).await?;
    let public = Some(PublicAccess::from(client.list_public().await?));
    let unreachable_from_here = Some(unreachable_daemons(client, &status).await);
    Ok(ClusterStatus { public, unreachable_from_here, ..status.into() })
}

fn status_text(status: &ClusterStatus) -> String {
    let layout = status.layout.as_deref().unwrap_or("unknown");
    let older =
        status.older_state.iter().flat_map(|older| [older_state_text(older, &status.newer_masters), String::new()]);
    let stored = if status.counting.contains(&"totals") {
        "Counting the keys".to_owned()
    } else {
        format!("{}, {} stored", plural(status.keys, "key"), size(status.stored_bytes))
    };
    let summary = [
        format!("Cluster {}   layout {layout}   {}", status.cluster, status.health.level().name()),
        format!("{stored}, {}", free_space_text(status)),
    ];
    let age = if status.counting.is_empty() {
        status.counts_age_s.map(|age| format!("Some counts are {} old and may be out of date", duration(age)))
    } else {
        Some(format!("Still counting: {}", status.counting.join(", ").replace('_', " ")))
    };
    let versions = status.versioning.as_ref().and_then(VersioningLine::text);
    let details =
        [status.space.as_ref().map(SpaceLine::text), status.history.as_ref().map(HistoryLine::text), versions, age];
    let summary = summary.into_iter().chain(details.into_iter().flatten()).chain(status.encryption.text());
    let summary = summary.chain(disk_sleep_line(status)).chain(BackupLine::text(&status.metadata_backups));
    let summary = summary.chain(status.file_backups.iter().map(file_backup_text));
    let tables = [String::new(), master_table(status), String::new(), node_table(status), String::new()];
    let may_fail = format!("May fail   {}", status.may_fail.text("\n           "));
    let lines = tables.into_iter().chain(pool_table(&status.pools)).chain(queue_table(&status.queues));
    let lines = lines.chain([redundancy_line(status), may_fail]);
    let problems = status.health.messages().map(|line| format!("Attention: {line}"));
    let causes = status.failing_jobs.iter().filter(|line| !line.cause.is_empty());
    let problems =
        problems.chain(causes.map(|line| format!("Latest error of the job \"{}\": {}", line.job, line.cause)));
    let problems = problems.chain(status.sibling_rights.iter().map(sibling_line));
    let drains = status.drain_advice.iter().filter(|advice| !status.health.messages().any(|it| it.contains(*advice)));
    let problems = problems.chain(drains.map(|advice| format!("Attention: {advice}"))).chain(unreachable_line(status));
    let losses = status.lost_writes.iter().map(|line| format!("Attention: {}", line.text()));
    let problems = problems.chain(losses).chain(queue_warnings(status)).chain(pool_warnings(status));
    let problems = problems.chain(status.versioning.as_ref().and_then(|line| line.warning(console::name)));
    let problems = problems.chain(status.unfinished_versions.text());
    let tolerance = domain_lines(status).chain(status.host_limitation.clone());
    let public = status.public.as_ref().and_then(|public| public.text(console::name));
    let after = tolerance.chain(public).chain(setting_mismatch_lines(status)).chain(lost_lines(status)).chain(problems);
    older.chain(summary).chain(lines).chain(after).collect::<Vec<_>>().join("\n")
}

fn sibling_line(right: &SiblingRight) -> String {
    let [access_key, prefix, sibling] = [&right.access_key, &right.prefix, &right.sibling].map(|it| console::name(it));
    format!("The right of the access key {access_key} on {prefix} also reaches {sibling}")
}

fn unreachable_line(status: &ClusterStatus) -> Option<String> {
    let addresses = status.unreachable_from_here.as_ref().filter(|addresses| !addresses.is_empty())?.join(", ");
    Some(format!(
        "Attention: this machine cannot connect to {}, so its clients survive fewer failures than the cluster; check \
         its firewall, routes and name resolution",
        escape(&addresses, &[])
    ))
}

/// Describes the free space. The master counts none while the layout lacks nodes, even if the others are empty.
fn free_space_text(status: &ClusterStatus) -> String {
    if status.health.has(ProblemKind::TooFewNodes) || status.older_state.is_some() {
        return "free space unknown until more nodes are writable".to_owned();
    }
    let limit = status.free_space_limited_by.as_ref().map(|domains| format!(", limited by {domains}"));
    format!("{} free{}", size(status.free_bytes), limit.unwrap_or_default())
}

/// Describes the disks that may sleep, whose failures show only at their next use or probe.
fn disk_sleep_line(status: &ClusterStatus) -> Option<String> {
    let ages = || status.nodes.iter().filter_map(|node| Some((node.disk_probe_age_s?, &node.summary.name)));
    let ((age, name), nodes) = (ages().max()?, plural(ages().count() as u64, "node"));
    Some(format!("Disk sleep on {nodes}; the oldest probe, of {name}, was {} ago", duration(age)))
}

/// Returns a line for each failure domain whose loss stops the masters, and for each level at which a loss costs files.
fn domain_lines(status: &ClusterStatus) -> impl Iterator<Item = String> {
    let endangered = status.failure_domains.iter().filter(|line| line.endangered_blobs > 0).map(|line| {
        // This is not the whole cost of that loss, which may also stop the masters.
        format!("The data of {} would not survive the loss of a {}", plural(line.endangered_blobs, "file"), line.label)
    });
    status.essential_domains.iter().map(|domain| domain.message.clone()).chain(endangered)
}

/// Returns one line per value in the elected master's configuration file that a cluster setting overrides.
fn setting_mismatch_lines(status: &ClusterStatus) -> impl Iterator<Item = String> {
    status.setting_contradictions.iter().map(|SettingContradiction { name, configured, cluster }| {
        let (configured, cluster) = (setting_value(configured), setting_value(cluster));
        format!(
            "The elected master's configuration sets {name} = {configured}, but the cluster uses {cluster}; \
         see cairn settings"
        )
    })
}

/// Returns lines that list the keys of unreadable blobs.
fn lost_lines(status: &ClusterStatus) -> impl Iterator<Item = String> {
    let lost = status.redundancy.get("lost").copied().unwrap_or_default();
    let unnamed = lost.saturating_sub(status.lost_keys.len() as u64);
    let mut counts = std::collections::BTreeMap::<&str, u64>::new();
    status.lost_keys.iter().for_each(|key| *counts.entry(key).or_default() += 1);
    let names = counts.into_iter().map(|(key, count)| {
        let versions = if count > 1 { format!("   ({count} versions)") } else { String::new() };
        format!("Lost   {}{versions}", console::name(key))
    });
    let note = status.versioning.as_ref().and_then(VersioningLine::lost_keys_note);
    names.chain((unnamed > 0).then(|| format!("... and {unnamed} more"))).chain(note)
}

fn master_table(status: &ClusterStatus) -> String {
    let titles = ["MASTER", "STATE", "ADDRESS", "VERSION", "ROLE"].into_iter();
    let mut table = plain_table(&titles.chain(status.encryption.if_used("ENCRYPTION")).collect::<Vec<_>>());
    for master in &status.masters {
        let role = match (master.elected, master.raft_leader) {
            (true, true) => "elected",
            (true, false) => "elected, not Raft leader",
            (false, true) => "Raft leader, not elected",
            (false, false) => "",
        };
        let cells = [master.name.as_str(), master.state, &master.address, &master.version, role];
        table.add_row(cells.into_iter().chain(status.encryption.if_used(master.encryption)));
    }
    table.trim_fmt()
}

fn node_table(status: &ClusterStatus) -> String {
    let has_disks = status.nodes.iter().any(|node| node.summary.disk.is_some());
    let titles = ["NODE", "STATE", "ADDRESS", "VERSION", "USED", "LIMIT", "LOCALITY"].into_iter();
    let titles = titles.chain((!status.pools.is_empty()).then_some("POOL"));
    let titles = titles.chain(status.encryption.if_used("ENCRYPTION")).chain(has_disks.then_some("DISK"));
    let mut table = plain_table(&titles.collect::<Vec<_>>());
    for NodeLine { summary: node, version, locality, encryption, .. } in &status.nodes {
        let cells = [
            node.name.as_str().into(),
            node.state_text().into(),
            node.address.as_str().into(),
            version.as_str().into(),
            number(size(node.used_bytes)),
            number(size(node.limit_bytes)),
            locality.as_str().into(),
        ];
        let cells = cells.into_iter().chain(node.pool_text().map(Into::into));
        let cells = cells.chain(status.encryption.if_used((*encryption).into()));
        table.add_row(cells.chain(node.disk.as_ref().map(DiskLine::text).map(Into::into)));
    }
    table.trim_fmt()
}

fn redundancy_line(status: &ClusterStatus) -> String {
    let counts = status.redundancy.iter().rev().map(|(spare, blobs)| match spare.as_str() {
        "lost" => format!("lost: {blobs}"),
        spare => format!("{spare} spare: {blobs}"),
    });
    let counts = counts.chain(status.redundancy.is_empty().then(|| "counting".to_owned()));
    format!(
        "Blobs by spare chunks   {}   repairs pending: {}",
        counts.collect::<Vec<_>>().join("   "),
        status.pending_repairs
    )
}

#[cfg(test)]
mod tests {
    use super::{ClusterStatus, status_text};
    use cairn_proto::wire::{
        Counting, Device, DomainLevel, GetStatusResponse, Label, Layout, MasterState, MasterStatus, NodeInfo,
        NodeState, OlderState, RedundancyCount, SettingContradiction,
    };

    fn response() -> GetStatusResponse {
        let device = Device { limit_bytes: 100, used_bytes: 7, ..Device::default() };
        GetStatusResponse {
            cluster: vec![1; 16].into(),
            masters: vec![MasterStatus {
                id: 1,
                name: "master-1".to_owned(),
                address: "127.0.0.1:7001".to_owned(),
                state: MasterState::Active.into(),
                elected: true,
                raft_leader: true,
                applied_index: Some(9),
                ..MasterStatus::default()
            }],
            nodes: vec![NodeInfo {
                id: vec![2; 16].into(),
                name: "node-1".to_owned(),
                address: "127.0.0.1:7011".to_owned(),
                locality: vec![Label { key: "rack".to_owned(), value: "r1".to_owned() }],
                devices: vec![device.clone(), device],
                state: NodeState::Dead.into(),
                intended_state: NodeState::Active.into(),
                ..NodeInfo::default()
            }],
            redundancy: vec![
                RedundancyCount { spare_chunks: 2, blobs: 4 },
                RedundancyCount { spare_chunks: 1, blobs: 3 },
            ],
            lost_blobs: 1,
            lost_keys: vec!["a b".to_owned()],
            domain_levels: vec![DomainLevel { label: "dc".to_owned(), domains: 3, endangered_blobs: 2 }],
            keys: 8,
            default_layout: Some(Layout { data: 4, code: 2, cell_size_bytes: 65_536, stripe_size_bytes: 1 << 26 }),
            pending_repairs: 3,
            older_state: Some(OlderState {
                node: "node-1".to_owned(),
                told_index: 9,
                index: 5,
                noticed_at_ms: 7,
                ..OlderState::default()
            }),
            setting_contradictions: vec![SettingContradiction {
                name: "layout".to_owned(),
                configured: "4+1".to_owned(),
                cluster: "4+2".to_owned(),
            }],
            ..GetStatusResponse::default()
        }
    }

    #[test]
    fn unknown_figures_are_not_shown_as_zero() {
        let counting = Some(Counting { totals: true, redundancy: true, ..Default::default() });
        let text = status_text(&ClusterStatus::from(GetStatusResponse { counting, ..GetStatusResponse::default() }));
        assert!(text.contains("still counting") && !text.contains("lost: 0") && !text.contains("0 keys"), "{text}");
    }

    #[test]
    fn missing_nodes_are_not_shown_as_lack_of_space() {
        let mut status = GetStatusResponse { older_state: None, ..response() };
        status.nodes[0].set_intended_state(NodeState::Draining);
        let text = status_text(&ClusterStatus::from(status));
        assert!(text.contains("stored, free space unknown until") && text.contains("dead (draining)"), "{text}");
    }

    #[test]
    fn json_fields_are_stable() {
        let json = serde_json::to_string(&ClusterStatus::from(response())).unwrap();
        let (fields, health) = json.split_once(r#","health":"#).unwrap();
        assert!(health.starts_with(r#"{"level":"critical","problems":[{"kind":"files_lost","#), "{health}");
        assert_eq!(
            fields,
            concat!(
                r#"{"cluster":"01010101-0101-0101-0101-010101010101","layout":"4+2","#,
                r#""masters":[{"name":"master-1","address":"127.0.0.1:7001","state":"active","elected":true,"raft_leader":true,"#,
                r#""disk_free_bytes":null,"disk_floor_bytes":null,"version":"","encryption":"unknown"}],"#,
                r#""nodes":[{"name":"node-1","id":"02020202-0202-0202-0202-020202020202","address":"127.0.0.1:7011","#,
                r#""state":"dead","intended":"active","used_bytes":14,"limit_bytes":200,"locality":"rack=r1","version":"","#,
                r#""host":"","slow":false,"offline_devices":[],"disk_probe_age_s":null,"encryption":"unknown"}],"#,
                r#""redundancy":{"0":0,"1":3,"2":4,"lost":1},"lost_keys":["a b"],"#,
                r#""failure_domains":[{"level":"dc","domains":3,"endangered_blobs":2}],"pending_repairs":3,"keys":8,"stored_bytes":0,"free_bytes":0,"#,
                r#""total_bytes":0,"sessions":0,"open_transactions":0,"older_state":{"node":"node-1","told_index":9,"#,
                r#""index":5,"noticed_at_ms":7},"#,
                r#""setting_contradictions":[{"name":"layout","configured":"4+1","cluster":"4+2"}],"shortage":null,"warnings":[]"#
            )
        );
    }

    #[test]
    fn nodes_are_sorted_by_name_and_number() {
        let named = |name: &str| NodeInfo { name: name.to_owned(), ..NodeInfo::default() };
        let nodes = ["node-10", "node-2", "annex", "node-1"].map(named).to_vec();
        let status = ClusterStatus::from(GetStatusResponse { nodes, ..GetStatusResponse::default() });
        let shown: Vec<&str> = status.nodes.iter().map(|node| node.summary.name.as_str()).collect();
        assert_eq!(shown, ["annex", "node-1", "node-2", "node-10"]);
    }

    #[test]
    fn key_with_several_lost_versions_is_listed_once() {
        let lost_keys = ["k", "a", "k"].map(str::to_owned).to_vec();
        let status = ClusterStatus::from(GetStatusResponse { lost_keys, ..GetStatusResponse::default() });
        assert_eq!(super::lost_lines(&status).collect::<Vec<_>>(), ["Lost   a", "Lost   k   (2 versions)"]);
    }

    #[test]
    fn text_shows_deviations_from_the_intended_state() {
        let text = status_text(&ClusterStatus::from(response()));
        assert!(text.starts_with("The metadata is outdated: node-1 has seen"), "{text}");
        assert!(
            text.contains("The data of 2 files would not survive the loss of a dc") && text.contains("Lost   a b"),
            "{text}"
        );
        assert!(text.contains("configuration sets layout = 4+1, but the cluster uses 4+2"), "{text}");
        assert!(text.contains(" dead  ") && text.contains("lost: 1   2 spare: 4   1 spare: 3   0 spare: 0"), "{text}");
    }
}
