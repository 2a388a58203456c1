use std::path::PathBuf;

use cairn_daemon::config_file;
use cairn_daemon::process::become_directory_owner;
use cairn_master::store::RecoveryPlan;
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use serde::Serialize;

use super::verify::SUSPENDED_KEYS;
use crate::commands::repair::LOST_CHANGES;
use crate::output::{ConsoleReporter, console};

/// Arguments of `cairn master recover`, which permanently excludes all other masters after quorum is lost.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn master recover --config /etc/cairn/master-1.toml\n  \
    cairn master recover --config /etc/cairn/master-1.toml --yes")]
pub(crate) struct RecoverArguments {
    /// Configuration file of the surviving master, which must be stopped
    #[arg(long, value_name = "FILE")]
    pub(super) config: PathBuf,

    /// Permanently exclude the other masters and discard changes that only they have; without this option they are only
    /// listed
    #[arg(long)]
    yes: bool,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// JSON output of `cairn master recover`.
#[derive(Debug, Serialize)]
struct RecoveryReport {
    /// Name of the surviving master.
    master: String,
    /// Names of the permanently excluded masters.
    removed: Vec<String>,
    /// Id, address and state of each excluded master.
    excluded: Vec<ExcludedMaster>,
    recovered: bool,
}

#[derive(Debug, Serialize)]
struct ExcludedMaster {
    id: u64,
    name: String,
    address: String,
    running: bool,
}

/// Warning that excluded masters can still form their own quorum. Printed in both the preview and the result.
const SPLIT_BRAIN_WARNING: &str = "An excluded master stops permanently once it contacts this one. If a majority of the old \
    group starts before that, it elects a master and acknowledges changes that will be lost. Disable the excluded masters \
    or empty their directories before their hosts return.";

impl RecoverArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let cairn_master::ConfigFile { config, .. } = config_file::load_daemon(&self.config, "master")?;
        become_directory_owner(&config.dir, &ConsoleReporter)?;
        let plan =
            if self.yes { cairn_master::recover(&config).await } else { cairn_master::plan_recovery(&config).await };
        let recovery = RecoveryReport::new(config.name, plan.map_err(Failure::other)?, self.yes);
        console::print_result(self.json, &recovery, || recovery.text())
    }
}

impl RecoveryReport {
    fn new(master: String, plan: RecoveryPlan, recovered: bool) -> Self {
        let excluded = plan.excluded.into_iter().map(|member| ExcludedMaster {
            running: plan.running.contains(&member.id),
            id: member.id,
            name: member.name,
            address: member.address,
        });
        let excluded: Vec<ExcludedMaster> = excluded.collect();
        Self { master, removed: excluded.iter().map(|member| member.name.clone()).collect(), excluded, recovered }
    }

    fn text(&self) -> String {
        let (master, exclusion) = (&self.master, self.exclusion_text());
        if self.recovered {
            return format!(
                "{master} is now the only master. {exclusion}\n\
                 Start {master}. It may lack the latest changes, so writes and deletions on the nodes are suspended \
                 until you review the orphans: cairn orphans list, cairn orphans adopt --all, cairn orphans delete \
                 --yes.\n\
                 Then replace the lost masters with cairn master add; cairn server does that itself.\n\n\
                 {LOST_CHANGES}\n\
                 {SUSPENDED_KEYS}"
            );
        }
        format!(
            "{master} would become the only master, with its own log and state. {exclusion}\n\
             Do this only if quorum is permanently lost. Nothing was changed; repeat this command with --yes"
        )
    }

    fn exclusion_text(&self) -> String {
        if self.excluded.is_empty() {
            return "The group has no other members.".to_owned();
        }
        let lines = self.excluded.iter().map(|ExcludedMaster { id, name, address, running }| {
            format!("  {name} (id {id}, {address}): {}", if *running { "running" } else { "no response" })
        });
        let verb = if self.recovered { "are" } else { "would be" };
        format!(
            "These masters {verb} excluded permanently, and changes that only they have {verb} lost:\n{}\n\
             {SPLIT_BRAIN_WARNING}",
            lines.collect::<Vec<_>>().join("\n")
        )
    }
}

#[cfg(test)]
mod tests {
    use cairn_master::store::Member;

    use super::{RecoveryPlan, RecoveryReport};

    #[test]
    fn text_names_the_excluded_masters_and_the_next_step() {
        let text = |recovered| {
            let excluded = vec![Member { id: 2, name: "b".to_owned(), address: "host:1".to_owned() }];
            RecoveryReport::new("a".to_owned(), RecoveryPlan { excluded, running: [2].into() }, recovered).text()
        };
        for (recovered, step) in [(false, "Nothing was changed"), (true, "cairn orphans list")] {
            let text = text(recovered);
            assert!(text.contains("b (id 2, host:1): running") && text.contains(step), "{text}");
            assert!(text.contains("Disable the excluded masters"), "{text}");
        }
    }
}
