//! Lists the changes, undoes one, and restores a version. The decisions are those of `cairn undo` and `cairn revert`.

use std::time::Duration;

use cairn_proto::records::DELIMITER;
use cairn_report::plural;
use cairn_undo::{
    Consent, Exactness, Preview, RecentChanges, Remainder, Replaceable, Search, revert_file, revert_to_version,
};
use hex_simd::AsciiCase;
use ring::digest::{Context, SHA256};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

use crate::call::{Call, Shared, User};
use crate::clients::UserClient;
use crate::error::{Code, Error, Result};
use crate::input;
use crate::messages::Messages;
use crate::points::At;
use crate::reply::{self, Reply};

const DEFAULT_CHANGES: u16 = 50;
const CHANGES_LIMIT: u16 = 500;
/// Maximum number of steps and of conflicts in a preview.
const LINES_LIMIT: usize = 500;
/// The time for which a search waits for others to end.
const SEARCH_WAIT: Duration = Duration::from_secs(20);

/// The changes of a place, with the resources that they use.
struct Found<'a> {
    recent: RecentChanges,
    /// Its session holds the present state.
    _reader: UserClient,
    _turn: SemaphorePermit<'a>,
}

/// Reads the changes of `place`, which is the key of a file, a directory, or empty for all keys.
async fn find<'a>(
    shared: &'a Shared,
    user: &User,
    place: &str,
    search: Search,
    messages: &Messages,
) -> Result<Found<'a>> {
    if !place.is_empty() {
        input::key(place)?;
    }
    let is_directory = place.is_empty() || place.ends_with(DELIMITER);
    let (name, prefix) = if is_directory { ("", place.to_owned()) } else { (place, format!("{place}{DELIMITER}")) };
    let turn = timeout(SEARCH_WAIT, shared.searches.acquire()).await.ok().and_then(std::result::Result::ok);
    let turn = turn.ok_or_else(|| Code::Unavailable.because("other searches of the changes are running; try again"))?;
    let reader = shared.clients.separate(user.delegation, None);
    let recent = Box::pin(RecentChanges::read(&reader, messages, (name, &prefix), Vec::new(), search)).await?;
    Ok(Found { recent, _reader: reader, _turn: turn })
}

pub(crate) async fn list(Call { shared, user, input, .. }: Call) -> Reply {
    let [prefix, all, limit, action] = input.parameters(["prefix", "all", "limit", "action"])?;
    let action = action.map(|number| input::parsed("action", &number)).transpose()?;
    let only_destructive = !all.map_or(Ok(false), |all| input::parsed("all", &all))?;
    let limit = input::limit(limit, DEFAULT_CHANGES, CHANGES_LIMIT)?.into();
    let (search, messages) =
        (Search { only_destructive, limit, only_lists: true, ..Search::default() }, Messages::default());
    let found = find(&shared, &user, &prefix.unwrap_or_default(), search, &messages).await?;
    let of_action = action.and_then(|command| found.recent.number_of(command));
    Ok(reply::json(&json!({"changes": found.recent.list(), "of_action": of_action, "warnings": messages.take()})))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    prefix: String,
    change: u64,
    overwrite: Option<bool>,
    /// The fingerprint of the preview that the user has confirmed.
    plan: Option<String>,
}

pub(crate) async fn preview(Call { shared, user, mut input, .. }: Call) -> Reply {
    run(&shared, &user, Wanted { plan: None, ..input.document().await? }).await
}

pub(crate) async fn apply(Call { shared, user, mut input, .. }: Call) -> Reply {
    let wanted: Wanted = input.document().await?;
    input::required("plan", wanted.plan.clone())?;
    run(&shared, &user, wanted).await
}

/// Plans an undo. Applies it if `plan` is its fingerprint, and describes it if `plan` is missing.
async fn run(shared: &Shared, user: &User, Wanted { prefix, change, overwrite, plan }: Wanted) -> Reply {
    let search = Search { number: Some(change), limit: 1, ..Search::default() };
    let messages = Messages::default();
    let found = find(shared, user, &prefix, search, &messages).await?;
    let gone = || Code::NotFound.because("the history does not have this change here; reload the list");
    let chosen = found.recent.choose()?.ok_or_else(gone)?;
    let writer = shared.clients.separate(user.delegation, Some(chosen.writer_purpose()));
    let preview = Box::pin(chosen.preview(&writer, &messages, overwrite.unwrap_or(false))).await?;
    let consent = Consent { confirms_preview: true, waives_undo: false };
    let Some(plan) = plan else {
        let mut description = describe(&preview, messages.take());
        // The page offers only an undo that would be accepted.
        if let Err(error) = preview.check(consent).await.map_err(Error::from) {
            if ![Code::Denied, Code::Refused].contains(&error.code) {
                return Err(error);
            }
            description["obstacle"] = error.message.into();
        }
        return Ok(reply::json(&description));
    };
    if plan != fingerprint(&preview) {
        return Err(
            Code::Changed.because("the files have changed since the preview; nothing was undone; check it again")
        );
    }
    // The preview has shown the earlier warnings.
    messages.take();
    let outcome = Box::pin(preview.check(consent).await?.apply()).await.map_err(|failure| {
        let Error { code, message, .. } = failure.into();
        code.because(format!("the undo has stopped, and some of its steps may be done: {message}"))
    })?;
    let (failed_keys, mut problems) = (outcome.applied.failed_keys, messages.take());
    problems.extend((failed_keys > 0).then(|| format!("{} failed; undo again to resume", plural(failed_keys, "step"))));
    problems.extend(outcome.remainders.iter().map(|remainder| explain(*remainder)));
    Ok(reply::json(&json!({
        "complete": outcome.status() == cairn_report::ExitStatus::Done,
        "undo": preview.keys().next().map(|_| found.recent.undo_number()),
        "problems": problems,
    })))
}

fn describe(preview: &Preview<'_>, mut warnings: Vec<String>) -> Value {
    let report = preview.report();
    if !preview.settings().is_empty() {
        let settings = plural(preview.settings().len() as u64, "S3 setting");
        warnings.push(format!("the undo also restores {settings}, which can make files public; cairn undo lists them"));
    }
    json!({
        "summary": report.summary(),
        "total_actions": report.actions.len(),
        "actions": &report.actions[..report.actions.len().min(LINES_LIMIT)],
        "total_conflicts": report.conflicts.len(),
        "conflicts": &report.conflicts[..report.conflicts.len().min(LINES_LIMIT)],
        "has_work": preview.has_work(),
        "plan": fingerprint(preview),
        "warnings": warnings,
    })
}

/// Identifies the steps and the conflicts of a preview.
fn fingerprint(preview: &Preview<'_>) -> String {
    let (report, mut hash) = (preview.report(), Context::new(&SHA256));
    // The order of independent steps is not fixed.
    let mut lines: Vec<String> = report.actions.iter().map(|action| json!(action).to_string()).collect();
    lines.extend(report.conflicts.iter().map(|conflict| json!(conflict).to_string()));
    lines.sort_unstable();
    for line in lines {
        hash.update(line.as_bytes());
    }
    hash.update(&preview.settings().len().to_be_bytes());
    hex_simd::encode_to_string(hash.finish(), AsciiCase::Lower)
}

fn explain(remainder: Remainder) -> String {
    match remainder {
        Remainder::Conflicts { count, needs_overwrite } => {
            format!("skipped {}{}", plural(count, "conflict"), if needs_overwrite { " with later work" } else { "" })
        }
        Remainder::Settings => "some S3 settings are missing; an administrator can undo the change again".to_owned(),
        Remainder::DroppedStart => {
            "the history may have dropped the start of the change; check the files, and restore missing ones from a \
             snapshot or a backup"
                .to_owned()
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Restoration {
    key: String,
    at: String,
    /// The current contents that the user has seen; `None` if the file did not exist.
    blob: Option<String>,
}

pub(crate) async fn restore(Call { user, mut input, .. }: Call) -> Reply {
    let Restoration { key, at, blob } = input.document().await?;
    let (key, shown) = (input::file_key(&key)?, Replaceable::Shown(input::blob(blob.as_deref())?));
    let messages = Messages::default();
    match At::parse(Some(&at))? {
        At::Past(point) => {
            drop(Box::pin(revert_file(&user.client, &messages, &key, &point, Exactness::Required, shown)).await?);
        }
        At::Object(id) => drop(Box::pin(revert_to_version(&user.client, &messages, &key, id, shown)).await?),
        At::Now => {}
    }
    Ok(reply::json(&json!({"warnings": messages.take()})))
}
