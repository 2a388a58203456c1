//! Restores a file or a directory from an earlier state. The decisions are those of `cairn revert -r --ignore-moves`,
//! or of `cairn undelete --at` if only missing files return.

use cairn_client::{KeyView, Point, Scope};
use cairn_proto::records::{Key, prefix_pattern};
use cairn_undo::key_streams::{entries, is_marker, merge};
use cairn_undo::{Exactness, PlannedChange, TreeRevert, Undelete, revert_file};
use futures_util::TryStreamExt;
use hex_simd::AsciiCase;
use ring::digest::{Context, SHA256};
use serde::Deserialize;
use serde_json::{Value, json};

use super::timeline::has_gaps;
use crate::call::{Call, Shared, User};
use crate::error::{Code, Result};
use crate::input;
use crate::messages::Messages;
use crate::points::At;
use crate::reply::{self, Reply};

/// The steps in the order of the counts of a preview.
const VERBS: [&str; 3] = ["restore", "change", "delete"];
/// Maximum number of keys that a preview names for each verb.
const NAMED_LIMIT: usize = 5;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    key: String,
    at: String,
    only_missing: bool,
    /// Whether the user accepts files whose exact state is no longer known.
    #[serde(default)]
    inexact: bool,
    /// The fingerprint of the preview that the user has confirmed.
    plan: Option<String>,
}

/// The steps of a restore.
struct Steps {
    counts: [u64; 3],
    named: [Vec<String>; 3],
    /// The number of S3 settings that return.
    settings: u64,
    hash: Context,
}

impl Steps {
    fn new() -> Self {
        Self { counts: [0; 3], named: Default::default(), settings: 0, hash: Context::new(&SHA256) }
    }

    fn add(&mut self, verb: &str, key: &Key) {
        // A mount changes the time of a directory late, and with each of its entries.
        let Some(kind) = VERBS.iter().position(|it| *it == verb && !(verb == "change" && is_marker(key))) else {
            return;
        };
        self.counts[kind] += 1;
        if self.named[kind].len() < NAMED_LIMIT {
            self.named[kind].push(key.to_string());
        }
        self.hash.update(format!("{verb} {key}\0").as_bytes());
    }

    /// Returns the preview if there is no `plan`, and `None` if `plan` confirms these steps.
    fn preview(self, plan: Option<&str>, has_work: bool, has_gaps: bool) -> Result<Option<Value>> {
        let Self { counts, named, settings, mut hash } = self;
        hash.update(&settings.to_be_bytes());
        let fingerprint = hex_simd::encode_to_string(hash.finish(), AsciiCase::Lower);
        match plan {
            None => Ok(Some(json!({
                "counts": counts, "named": named, "settings": settings, "plan": fingerprint,
                "has_work": has_work, "has_gaps": has_gaps,
            }))),
            Some(plan) if plan == fingerprint => Ok(None),
            Some(_) => {
                Err(Code::Changed.because("it has changed since the preview, and was not restored; check it again"))
            }
        }
    }
}

pub(crate) async fn preview(Call { shared, user, mut input, .. }: Call) -> Reply {
    run(&shared, &user, Wanted { plan: None, ..input.document().await? }).await
}

pub(crate) async fn apply(Call { shared, user, mut input, .. }: Call) -> Reply {
    let wanted: Wanted = input.document().await?;
    input::required("plan", wanted.plan.clone())?;
    run(&shared, &user, wanted).await
}

async fn run(shared: &Shared, user: &User, Wanted { key, at, only_missing, inexact, plan }: Wanted) -> Reply {
    let key = input::key(&key)?;
    let At::Past(point) = At::parse(Some(&at))? else {
        return Err(Code::Invalid.because("choose a moment or a snapshot to restore from"));
    };
    // A session can hold only one state, and a directory needs two.
    let separate = || shared.clients.separate(user.delegation, None);
    let own = is_marker(&key).then(separate);
    let past = own.as_ref().unwrap_or(&user.client).view_under(key.as_str(), &point).await?;
    // A preview reports the gaps.
    let exactness = Exactness::waived_if(inexact || plan.is_none());
    let restore = Restore { key, point, past, exactness, plan, messages: Messages::default() };
    Ok(reply::json(&if !is_marker(&restore.key) {
        Box::pin(restore.file(only_missing)).await?
    } else if only_missing {
        Box::pin(restore.missing_files()).await?
    } else {
        Box::pin(restore.directory(&separate())).await?
    }))
}

/// One restore. Each method returns its preview if there is no `plan`, and otherwise its outcome.
struct Restore {
    key: Key,
    point: Point,
    past: KeyView,
    exactness: Exactness,
    plan: Option<String>,
    messages: Messages,
}

impl Restore {
    fn outcome(&self, failed: u64) -> Value {
        // Without a failure, the messages only repeat the preview's warning about gaps.
        json!({"failed": failed, "problems": if failed == 0 { Vec::new() } else { self.messages.take() }})
    }

    async fn file(&self, only_missing: bool) -> Result<Value> {
        let (client, mut steps) = (self.past.client(), Steps::new());
        let absent = || Code::NotFound.because("the file did not exist at that time");
        let Some(wanted) = self.past.entry(&self.key).await? else {
            Exactness::Required.check(&self.past, Scope::Key(&self.key), &self.messages).await?;
            return Err(absent());
        };
        let current = client.view().entry(&self.key).await?;
        let has_work = current.is_none_or(|current| !only_missing && current != wanted);
        if has_work {
            steps.add(if current.is_some() { "change" } else { "restore" }, &self.key);
            steps.hash.update(current.map_or_default(|file| file.entry.blob.to_string()).as_bytes());
        }
        let has_gaps = has_gaps(&self.past, Scope::Key(&self.key)).await?;
        if let Some(preview) = steps.preview(self.plan.as_deref(), has_work, has_gaps)? {
            return Ok(preview);
        }
        if has_work {
            revert_file(client, &self.messages, &self.key, &self.point, self.exactness, true).await?;
        }
        Ok(self.outcome(0))
    }

    /// Replaces nothing, so any plan confirms it.
    async fn missing_files(&self) -> Result<Value> {
        let (client, pattern) = (self.past.client(), prefix_pattern(self.key.as_str()));
        if self.plan.is_some() {
            let undelete = Undelete { client, reporter: &self.messages, named: "" };
            let (report, _) = undelete.restore_state(&pattern, &self.point, self.exactness).await?;
            return Ok(self.outcome(report.failed_files + report.skipped_journals));
        }
        let (present, mut steps) = (client.view(), Steps::new());
        let mut keys = merge(entries(&self.past, &pattern), entries(&present, &pattern));
        while let Some((key, (_, current))) = keys.try_next().await? {
            if current.is_none() {
                steps.add("restore", &key);
            }
        }
        let (has_work, has_gaps) = (steps.counts[0] > 0, has_gaps(&self.past, Scope::Pattern(&pattern)).await?);
        Ok(steps.preview(None, has_work, has_gaps)?.unwrap_or_default())
    }

    async fn directory(&self, second: &cairn_client::Client) -> Result<Value> {
        let revert =
            Box::pin(TreeRevert::new(&self.past, second, self.key.as_str(), true, self.exactness, &self.messages))
                .await?;
        let mut steps = Steps::new();
        let survey = revert.survey(|change| {
            if let PlannedChange::Key { verb, key } = change {
                steps.add(verb, key);
            }
        });
        let survey = Box::pin(survey).await?;
        survey.check_quotas()?;
        steps.settings = survey.settings;
        let result = match steps.preview(self.plan.as_deref(), !survey.is_empty(), !revert.is_exact)? {
            Some(preview) => preview,
            None => self.outcome(Box::pin(revert.apply(&survey)).await?.1.failed_keys),
        };
        revert.release().await?;
        Ok(result)
    }
}
