use std::path::PathBuf;

use cairn_master::store::RecoveryPlan;
use clap::Args;
use serde::Serialize;

use crate::cli::config_file;
use crate::cli::output::{ExitStatus, Failure, console};
use crate::cli::service::become_directory_owner;

/// `cairn master recover`: permanently excludes all other masters, after a majority is lost.
#[derive(Debug, Args)]
pub(crate) struct RecoverArguments {
    /// Configuration file of the master that is left; it must not run
    #[arg(long, value_name = "FILE")]
    config: PathBuf,

    /// Exclude the other masters and discard the changes that only they have; otherwise only list them
    #[arg(long)]
    yes: bool,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// What `master recover --json` prints.
#[derive(Debug, Serialize)]
struct Recovery {
    /// The master that is left.
    master: String,
    /// Those that are out of the group for ever.
    removed: Vec<String>,
    /// The same masters in detail.
    excluded: Vec<Excluded>,
    recovered: bool,
}

#[derive(Debug, Serialize)]
struct Excluded {
    id: u64,
    name: String,
    address: String,
    running: bool,
}

/// The limit of an exclusion, which the preview and the result both state.
const UNINFORMED_MASTERS: &str = "An excluded master stops permanently once it reaches this one. If a majority of the old \
    group starts before that, it elects a master and acknowledges changes that will be lost. Disable the excluded masters \
    or empty their directories before their hosts return.";

impl RecoverArguments {
    pub(crate) fn subject(&self) -> String {
        format!("master recover {}", self.config.display())
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let config: cairn_master::Config = config_file::load_daemon(&self.config, "master")?;
        become_directory_owner(&config.dir)?;
        let plan =
            if self.yes { cairn_master::recover(&config).await? } else { cairn_master::plan_recovery(&config).await? };
        let recovery = Recovery::new(config.name, plan, self.yes);
        console::answer(self.json, &recovery, || recovery.text())
    }
}

impl Recovery {
    fn new(master: String, plan: RecoveryPlan, recovered: bool) -> Self {
        let excluded = plan.excluded.into_iter().map(|member| Excluded {
            running: plan.running.contains(&member.id),
            id: member.id,
            name: member.name,
            address: member.address,
        });
        let excluded: Vec<Excluded> = excluded.collect();
        Self { master, removed: excluded.iter().map(|member| member.name.clone()).collect(), excluded, recovered }
    }

    fn text(&self) -> String {
        let (master, exclusion) = (&self.master, self.exclusion());
        if self.recovered {
            return format!(
                "{master} is the only master now. {exclusion}\n\
                 Start {master}. It may lack the latest changes: files can be read, and nothing is written to nodes or \
                 deleted there before you have looked: cairn orphans list, cairn orphans adopt --all, cairn orphans \
                 delete --yes.\n\
                 Then add new masters: cairn master add"
            );
        }
        format!(
            "{master} would continue alone with its own log and state. {exclusion}\n\
             Do this only if too few masters are left to elect one. Nothing is changed yet; do it with --yes"
        )
    }

    fn exclusion(&self) -> String {
        if self.excluded.is_empty() {
            return "Its group has no other member.".to_owned();
        }
        let lines = self.excluded.iter().map(|Excluded { id, name, address, running }| {
            format!("  {name} (id {id}, {address}): {}", if *running { "running" } else { "no response" })
        });
        let verb = if self.recovered { "are" } else { "would be" };
        format!(
            "These masters {verb} excluded permanently, and changes that only they have {verb} lost:\n{}\n\
             {UNINFORMED_MASTERS}",
            lines.collect::<Vec<_>>().join("\n")
        )
    }
}

#[cfg(test)]
mod tests {
    use cairn_master::store::Member;

    use super::{Recovery, RecoveryPlan};

    #[test]
    fn text_names_the_excluded_masters_and_the_next_step() {
        let text = |recovered| {
            let excluded = vec![Member { id: 2, name: "b".to_owned(), address: "host:1".to_owned() }];
            Recovery::new("a".to_owned(), RecoveryPlan { excluded, running: [2].into() }, recovered).text()
        };
        for (recovered, step) in [(false, "Nothing is changed yet"), (true, "cairn orphans list")] {
            let text = text(recovered);
            assert!(text.contains("b (id 2, host:1): running") && text.contains(step), "{text}");
            assert!(text.contains("Disable the excluded masters"), "{text}");
        }
    }
}
