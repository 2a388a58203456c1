//! `cairn placement`: chooses the pool of the files under a prefix.

use std::time::Duration;

use cairn_client::Client;
use cairn_health::{MisplacedLine, pool_name};
use cairn_proto::records::Pool;
use cairn_proto::values;
use cairn_proto::wire::{ListPlacementRulesResponse, PlacementRule, PlacementRuleStatus, PoolStatus, StatusScope};
use cairn_report::{ExitStatus, Failure, duration_in_words, escape, plural, size};
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::connection::{ClusterArguments, QueryArguments};
use crate::invocation::Invocation;
use crate::names::{Role, prefix_text, resolve};
use crate::output::{console, plain_table};

/// Arguments of `cairn placement`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn placement set projects/ --pool fast --for 30d\n  cairn placement list")]
pub(crate) struct PlacementArguments {
    #[command(subcommand)]
    command: PlacementCommand,
}

#[derive(Debug, Subcommand)]
enum PlacementCommand {
    /// Keep the files of a directory in a pool; replaces an existing rule for that directory
    ///
    /// New files go to the pool, and stored ones move in the background. The longest matching prefix wins. Disks enter
    /// a pool with `cairn server --pool` or `cairn node set-pool`.
    #[command(after_help = "Examples:\n  \
        cairn placement set projects/ --pool fast --for 30d\n  \
        cairn placement set patients/ --pool lab --only")]
    Set(SetArguments),
    /// List the rules, and the files that have yet to move
    #[command(after_help = "Example:\n  cairn placement list --json")]
    List(QueryArguments),
    /// Remove a rule; its files then follow the rule of a parent, or move to the default pool
    #[command(after_help = "Example:\n  cairn placement remove projects/")]
    Remove {
        /// The rule's directory or prefix, as `cairn placement list` shows it
        prefix: String,

        /// Remove a rule that has --only, although its files then leave their pool
        #[arg(long)]
        yes: bool,

        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

#[derive(Debug, Args)]
struct SetArguments {
    /// A directory, TEXT* for all keys that begin with TEXT, or s3:// for all keys
    prefix: String,

    /// The pool, as `cairn status` shows it; while it is full, files go to the default pool and return later
    #[arg(long, value_name = "NAME")]
    pool: Pool,

    /// Move each file to the default pool once it has this age, such as 30d
    #[arg(long = "for", value_name = "TIME", value_parser = parse_age, conflicts_with = "only")]
    period: Option<Duration>,

    /// Never store contents outside the pool; a write fails instead
    #[arg(long)]
    only: bool,

    /// Replace a rule that has --only, although its files may then leave their pool
    #[arg(long)]
    yes: bool,

    /// Proceed although files in the pool survive fewer lost disks than those in the default pool
    #[arg(long)]
    accept_lower_tolerance: bool,

    #[command(flatten)]
    query: QueryArguments,
}

/// The JSON output of `placement set` and `placement list`.
#[derive(Debug, Serialize)]
struct RuleList {
    rules: Vec<RuleLine>,
    /// The files that have left a rule, or whose rule was removed.
    misplaced_without_rule: MisplacedLine,
    /// True if every file is in its pool.
    settled: bool,
}

#[derive(Debug, Serialize)]
struct RuleLine {
    prefix: String,
    pool: String,
    /// The value of `--for`; null without it.
    period_ms: Option<u64>,
    only: bool,
    misplaced: MisplacedLine,
}

impl PlacementArguments {
    pub(crate) fn invocation(self) -> Invocation {
        let subject = |verb: &str, prefix: &str| format!("placement {verb} {}", console::name_in_message(prefix));
        match self.command {
            PlacementCommand::Set(set) => Invocation::new(subject("set", &set.prefix), set.run()),
            PlacementCommand::List(query) => {
                query.invocation("placement list", Client::placement_rules, RuleList::text)
            }
            PlacementCommand::Remove { prefix, yes, mut cluster } => {
                Invocation::new(subject("remove", &prefix), async move {
                    let name = resolve(&mut cluster, &prefix, Role::Prefix).await?;
                    let remove = async |client: &Client| {
                        check_release(client, name.prefix(), None, yes).await?;
                        Ok::<_, Failure>(client.remove_placement_rule(name.prefix()).await?)
                    };
                    if cluster.with_client("placement remove", remove).await? {
                        return Ok(ExitStatus::Done);
                    }
                    Err(Failure::NotFound("no rule has this prefix (see cairn placement list)".to_owned()))
                })
            }
        }
    }
}

impl SetArguments {
    async fn run(mut self) -> Result<ExitStatus, Failure> {
        let name = resolve(&mut self.query.cluster, &self.prefix, Role::Rule).await?;
        let period_ms = self.period.map_or(0, |period| u64::try_from(period.as_millis()).unwrap_or(u64::MAX));
        let rule =
            PlacementRule { prefix: name.prefix().to_owned(), pool: self.pool.to_string(), period_ms, only: self.only };
        let set = async |client: &Client| {
            name.check_rule(client).await?;
            check_release(client, &rule.prefix, Some(&rule), self.yes).await?;
            if !self.accept_lower_tolerance
                && let Some(loss) = lower_redundancy(&client.status_for(StatusScope::Capacity).await?.pools, &rule.pool)
            {
                return Err(Failure::usage(format!(
                    "{loss}, so nothing was changed; add disks to the pool, or add --accept-lower-tolerance"
                )));
            }
            client.set_placement_rule(&rule).await?;
            Ok::<_, Failure>(RuleList::from(client.placement_rules().await?))
        };
        let mut list = self.query.cluster.with_client("placement set", set).await?;
        list.rules.retain(|line| line.prefix == rule.prefix);
        self.query.print(&list, || list.text())
    }
}

/// Unless `is_confirmed`, fails if the `new` rule for `prefix` would let files leave the pool of a rule with `--only`.
async fn check_release(
    client: &Client,
    prefix: &str,
    new: Option<&PlacementRule>,
    is_confirmed: bool,
) -> Result<(), Failure> {
    let rules = client.placement_rules().await?.rules;
    let mut around =
        rules.into_iter().filter_map(|status| status.rule).filter(|it| it.only && prefix.starts_with(&it.prefix));
    // The masters refuse a weaker rule inside another, and the outer one still applies after a removal.
    let Some(old) = around.next().filter(|outermost| outermost.prefix == prefix) else { return Ok(()) };
    let pool = pool_name(&old.pool);
    if is_confirmed || new.is_some_and(|new| new.only && new.pool == pool) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "its files must stay in the pool {pool} (--only), so nothing was changed; to let them leave it, add --yes"
    )))
}

/// Describes the pool `name` if its files survive fewer lost disks than those of the default pool, which is listed first.
fn lower_redundancy(pools: &[PoolStatus], name: &str) -> Option<String> {
    let spare_chunks = |pool: &PoolStatus| pool.layout.as_ref().map(|layout| layout.code);
    let (own, usual) = (spare_chunks(pools.iter().find(|pool| pool.name == name)?)?, spare_chunks(pools.first()?)?);
    let disks = plural(own.into(), "disk");
    (own < usual).then(|| format!("files in the pool {name} survive the loss of {disks} instead of {usual}"))
}

fn parse_age(text: &str) -> Result<Duration, String> {
    match values::duration(text) {
        Ok(age) if age < Duration::from_secs(1) => {
            Err("the files would leave at once; write a time such as 30d".to_owned())
        }
        age => age.map_err(|error| error.to_string()),
    }
}

impl From<ListPlacementRulesResponse> for RuleList {
    fn from(listed: ListPlacementRulesResponse) -> Self {
        let line = |PlacementRuleStatus { rule, misplaced }| {
            let PlacementRule { prefix, pool, period_ms, only } = rule.unwrap_or_default();
            let period_ms = Some(period_ms).filter(|period_ms| *period_ms > 0);
            RuleLine { prefix, pool: pool_name(&pool), period_ms, only, misplaced: misplaced.into() }
        };
        let rules: Vec<RuleLine> = listed.rules.into_iter().map(line).collect();
        let misplaced_without_rule = MisplacedLine::from(listed.misplaced_without_rule);
        let settled = misplaced_without_rule.is_settled() && rules.iter().all(|rule| rule.misplaced.is_settled());
        Self { rules, misplaced_without_rule, settled }
    }
}

impl RuleList {
    fn text(&self) -> String {
        let mut rows: Vec<_> = self.rules.iter().map(|rule| (rule.cells(), &rule.misplaced)).collect();
        if !self.misplaced_without_rule.is_settled() {
            let cells = ["(no rule)".to_owned(), Pool::DEFAULT.to_string(), String::new()];
            rows.push((cells, &self.misplaced_without_rule));
        }
        if rows.is_empty() {
            return "No placement rules".to_owned();
        }
        let (mut table, mut notes) = (plain_table(&["PREFIX", "POOL", "RULE", "MOVED", "MISPLACED"]), Vec::new());
        for (cells, it) in &rows {
            let moved = format!("{} ({})", plural(it.moved_files, "file"), size(it.moved_bytes));
            table.add_row(cells.iter().cloned().chain([moved, it.text()]));
            notes.extend(
                it.problem.iter().map(|problem| format!("\nLatest error for {}: {}", cells[0], escape(problem, &[]))),
            );
        }
        if rows.iter().any(|(_, it)| it.locked_files > 0) {
            notes.push(
                "\nLocked files stay while they would survive fewer failures in their pool; add disks or hosts to it"
                    .to_owned(),
            );
        }
        table.trim_fmt() + &notes.concat()
    }
}

impl RuleLine {
    fn cells(&self) -> [String; 3] {
        let prefix = prefix_text(&self.prefix);
        let kind = match self.period_ms {
            Some(period_ms) => format!("for {}", duration_in_words(Duration::from_millis(period_ms))),
            None => if self.only { "only" } else { "preferred" }.to_owned(),
        };
        [
            if prefix.is_empty() { "(all keys)".into() } else { console::name(&prefix) }.into_owned(),
            self.pool.clone(),
            kind,
        ]
    }
}

#[test]
fn pool_with_fewer_spare_chunks_than_the_default_one_is_named() {
    let pool = |(name, code): (&str, u32)| {
        let layout = Some(cairn_proto::wire::Layout { data: 1, code, ..cairn_proto::wire::Layout::default() });
        PoolStatus { name: name.to_owned(), layout, ..PoolStatus::default() }
    };
    let pools = [("default", 2), ("fast", 2), ("lab", 1)].map(pool);
    assert_eq!(lower_redundancy(&pools, "fast"), None);
    assert!(lower_redundancy(&pools, "lab").unwrap().contains("1 disk instead of 2"));
}
