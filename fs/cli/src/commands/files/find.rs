//! `cairn find`, which filters the pages of a listing.

mod condition;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};

use cairn_client::search::{Baseline, Found, Position, Walk};
use cairn_client::{Client, ClientError, Key, KeyView, Point, Scope, UserAttributes};
use cairn_proto::records::{DEFAULT_OWNER, DELIMITER, parent_markers, prefix_pattern};
use cairn_report::{ExitStatus, Failure, quote};
use clap::Args;
use serde::Serialize;

use crate::arguments::history_point::{AtArguments, earlier_view, parse_point};
use crate::connection::ClusterArguments;
use crate::names::{Name, PathStyle, Role, resolve, resolve_or_here};
use crate::output::{Progress, console, mtime};
use condition::{Caller, Condition, Nanoseconds, modified, nanoseconds, span, type_of};

/// Arguments of `cairn find`.
#[derive(Debug, Args)]
#[command(
    after_help = "All conditions must hold. Those that GNU find also has mean the same, and may have one dash.\n\n\
    Examples:\n  cairn find --iname '*dentist*'\n  cairn find photos/ --name '*.jpg' --size +10M --tag album=2026\n  \
    cairn find projects/ --type f --changed-since 1d --print0\n  cairn find --name 'report*' --at yesterday"
)]
pub(crate) struct FindArguments {
    /// The directory to search [default: the working directory in a mount, or else all keys]
    directory: Option<String>,

    #[command(flatten)]
    at: AtArguments,

    /// End each result with a zero byte, for `xargs -0`
    #[arg(long, conflicts_with = "json")]
    print0: bool,

    /// Print one JSON object per line
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,

    #[command(flatten)]
    conditions: Conditions,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Conditions")]
struct Conditions {
    /// The last part of the key matches PATTERN (`*`, `?`, `[..]`)
    #[arg(long, value_name = "PATTERN", value_parser = condition::name, allow_hyphen_values = true)]
    name: Vec<Condition>,

    /// Like --name, in any letter case
    #[arg(long, value_name = "PATTERN", value_parser = condition::name_in_any_case, allow_hyphen_values = true)]
    iname: Vec<Condition>,

    /// The whole result matches PATTERN, in which `*` also matches `/`
    #[arg(long, value_name = "PATTERN", value_parser = condition::path, allow_hyphen_values = true)]
    path: Vec<Condition>,

    /// Like --path, in any letter case
    #[arg(long, value_name = "PATTERN", value_parser = condition::path_in_any_case, allow_hyphen_values = true)]
    ipath: Vec<Condition>,

    /// The type is f (file), d (directory), l (symbolic link), p (FIFO) or s (socket), or one of a list such as f,l
    #[arg(long = "type", value_name = "TYPE", value_parser = condition::types)]
    types: Vec<Condition>,

    /// The size, rounded up to the unit, is more than +N, less than -N, or N; units: c (bytes), k, M, G [default unit:
    /// 512 bytes]
    #[arg(long, value_name = "N", value_parser = condition::size, allow_hyphen_values = true)]
    size: Vec<Condition>,

    /// The modification time is more than +N, less than -N, or N whole days ago
    #[arg(long, value_name = "N", value_parser = condition::days, allow_hyphen_values = true)]
    mtime: Vec<Condition>,

    /// Like --mtime, in minutes
    #[arg(long, value_name = "N", value_parser = condition::minutes, allow_hyphen_values = true)]
    mmin: Vec<Condition>,

    /// The modification time is after that of a key or local file, or after a time such as 2d or 2026-01-31
    #[arg(long, value_name = "FILE|TIME")]
    newer: Option<String>,

    /// The modification time is before that of a key or local file, or before a time
    #[arg(long, value_name = "FILE|TIME")]
    older: Option<String>,

    /// The file was created, changed or renamed after POINT, whatever its modification time; see --at
    #[arg(long, value_name = "POINT", value_parser = parse_point)]
    changed_since: Option<Point>,

    /// The owner has this name on this host, or this number
    #[arg(long, visible_alias = "owner", value_name = "USER", value_parser = condition::user)]
    user: Vec<Condition>,

    /// The group has this name on this host, or this number
    #[arg(long, value_name = "GROUP", value_parser = condition::group)]
    group: Vec<Condition>,

    /// The file has this S3 tag
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = condition::tag)]
    tag: Vec<Condition>,

    /// The file has this S3 metadata; `x-amz-meta-` is optional
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = condition::metadata)]
    metadata: Vec<Condition>,

    /// The file has this extended attribute; `user.` is optional
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = condition::attribute)]
    attribute: Vec<Condition>,

    /// The file is at most N levels below DIRECTORY
    #[arg(long, value_name = "N")]
    maxdepth: Option<usize>,

    /// The file is at least N levels below DIRECTORY
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    mindepth: usize,
}

/// One line of `find --json`. A directory without a marker has no time, and a file may have no owner.
#[derive(Debug, Serialize)]
struct FoundLine<'a> {
    key: &'a str,
    r#type: char,
    size: u64,
    mtime: Option<String>,
    uid: Option<u32>,
    gid: Option<u32>,
}

/// One run of the command.
struct Search<'a> {
    arguments: &'a FindArguments,
    start: &'a Name,
    conditions: Vec<Condition>,
    caller: Caller,
    /// The key prefix of the directory.
    prefix: &'a str,
}

impl FindArguments {
    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let start = resolve_or_here(&mut self.cluster, self.directory.as_deref(), Role::Entry).await?;
        self.cluster.with_client("find", async |client| Box::pin(self.find(client, &start)).await).await?;
        Ok(ExitStatus::Done)
    }

    async fn find(&self, client: &Client, start: &Name) -> Result<(), Failure> {
        let (prefix, now) = (start.prefix(), nanoseconds(SystemTime::now()));
        let view = self.at.view(client, prefix).await?;
        let caller = Caller { now, uid: nix::unistd::geteuid().as_raw(), gid: nix::unistd::getegid().as_raw() };
        let conditions = self.conditions.resolve(self, &view, now).await?;
        let search = Search { arguments: self, start, conditions, caller, prefix };
        let earlier = earlier_view(&view, prefix, self.conditions.changed_since.as_ref()).await?;
        // The mount shows only the present.
        let is_past = view.index().is_some();
        let is_file = (is_past || start.may_be_file()) && search.print_start(&view, earlier.as_ref()).await?;
        let is_directory = (is_past || start.may_be_directory()) && search.print_walk(&view, earlier.as_ref()).await?;
        console::flush()?;
        let (pattern, selects) = (prefix_pattern(prefix), |key: &str| search.may_depend_on(key));
        // A gap in the history ends with a later change, so its key counts as changed either way.
        for view in earlier.iter().filter(|earlier| earlier.versioned_point().is_some()).chain([&view]) {
            self.at.exactness().check_selected(view, Scope::Pattern(&pattern), &selects, start).await?;
        }
        if is_file || is_directory || start.is_top() || has_keys(&view, prefix).await? {
            return Ok(());
        }
        Err(Failure::NotFound(format!(
            "no file or directory {} exists; to search for a name, run: cairn find --iname {}",
            quote(start.given()),
            quote(&format!("*{}*", start.given().trim_matches(['*', DELIMITER])))
        )))
    }
}

async fn has_keys(view: &KeyView, prefix: &str) -> Result<bool, ClientError> {
    let mut walk = Walk::new(view, prefix, Position::default());
    while let Some(page) = walk.next_page().await? {
        if !page.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Conditions {
    /// Returns the conditions on single files, with the times of those that name a file.
    async fn resolve(
        &self,
        arguments: &FindArguments,
        view: &KeyView,
        now: Nanoseconds,
    ) -> Result<Vec<Condition>, Failure> {
        let Self { name, iname, path, ipath, types, size, mtime, mmin, user, group, tag, metadata, attribute, .. } =
            self;
        let lists = [types, size, mtime, mmin, user, group, name, iname, path, ipath, tag, metadata, attribute];
        let mut all: Vec<Condition> = lists.into_iter().flatten().cloned().collect();
        for (order, text) in [(Ordering::Greater, &self.newer), (Ordering::Less, &self.older)] {
            if let Some(text) = text {
                all.push(Condition::Modified(order, reference_time(arguments, view, text, now).await?));
            }
        }
        Ok(all)
    }
}

/// Returns the modification time of the local file or the key `text`, or else the time that it names.
async fn reference_time(
    FindArguments { cluster, at, .. }: &FindArguments,
    view: &KeyView,
    text: &str,
    now: Nanoseconds,
) -> Result<Nanoseconds, Failure> {
    if let Ok(file) = std::fs::symlink_metadata(text) {
        return Ok(Nanoseconds::from(file.mtime()) * 1_000_000_000 + Nanoseconds::from(file.mtime_nsec()));
    }
    let time = match parse_point(text).map(|point| if let Point::SnapshotOr(_, time) = point { *time } else { point }) {
        Ok(Point::Time(time)) => Some(nanoseconds(time)),
        Ok(Point::Ago(ago)) => Some(now - span(ago)),
        Ok(Point::Yesterday) => Some(now - span(Duration::from_hours(24))),
        _ => None,
    };
    let entry = match resolve(&mut cluster.clone(), text, Role::Entry).await.map(|name| name.key()) {
        Ok(Ok(key)) => {
            let entry = view.entry(&key).await;
            if entry.is_ok() {
                at.check_exact(view, Scope::Key(&key)).await?;
            }
            entry
        }
        Err(refusal) if time.is_none() => return Err(refusal),
        _ => Ok(None),
    };
    match (entry, time) {
        (Ok(Some(stamped)), _) => Ok(modified(&stamped.entry.attributes)),
        // The access key or a snapshot may cover only the directory.
        (Ok(None) | Err(ClientError::AccessDenied { .. } | ClientError::Refused { .. }), Some(time)) => Ok(time),
        (Err(error), _) => Err(error.into()),
        (Ok(None), None) => Err(Failure::usage(format!(
            "{} is no file, key or time; write one of these, as in: --newer 2d, or --older 2026-01-31",
            quote(text)
        ))),
    }
}

impl Search<'_> {
    fn needs_user_attributes(&self) -> bool {
        self.conditions.iter().any(Condition::needs_user_attributes)
    }

    /// Prints the argument itself if it is a matching file. Returns whether it is a file.
    async fn print_start(&self, view: &KeyView, earlier: Option<&KeyView>) -> Result<bool, Failure> {
        let Some(key) = self.start.key().ok().filter(|_| !self.start.has_directory_form()) else { return Ok(false) };
        let found = if self.needs_user_attributes() {
            view.user_attributes(&key).await
        } else {
            view.entry(&key).await.map(|entry| entry.map(|entry| (entry, UserAttributes::default())))
        };
        let found = match found {
            // The access key or a snapshot may cover only the directory.
            Err(ClientError::AccessDenied { .. } | ClientError::Refused { .. }) => return Ok(false),
            found => found?,
        };
        self.arguments.at.check_exact(view, Scope::Key(&key)).await?;
        let Some((entry, user_attributes)) = found else { return Ok(false) };
        let former = if let Some(earlier) = earlier { earlier.entry(&key).await? } else { None };
        let found = Found { key, entry: Some(entry), user_attributes };
        let shown = self.start.show(found.key.as_str());
        if self.matches(&found, &shown) && former.is_none_or(|former| former.changed != entry.changed) {
            self.print(&[(&found, shown)])?;
        }
        Ok(true)
    }

    /// Prints the matches in the directory. Returns whether it has examined any key.
    async fn print_walk(&self, view: &KeyView, earlier: Option<&KeyView>) -> Result<bool, Failure> {
        let walk_of =
            |view| Walk::new(view, self.prefix, Position::default()).skipping_below(self.arguments.conditions.maxdepth);
        let mut walk =
            if self.needs_user_attributes() { walk_of(view).only_with_user_attributes() } else { walk_of(view) };
        let mut baseline = earlier.map(|view| Baseline::new(walk_of(view)));
        let (mut examined, mut progress) = (0, Progress::counter("keys searched"));
        while let Some(page) = walk.next_page().await? {
            examined += page.len() as u64;
            let keys: Vec<&Key> = page.iter().map(|found| &found.key).collect();
            let hidden = self.start.hidden(view, &keys, if self.needs_user_attributes() { &[] } else { &keys }).await?;
            let mut matches = Vec::new();
            for found in page.iter().filter(|found| !found.is_internal()) {
                let Some(shown) = self.shown(found, &hidden).filter(|shown| self.matches(found, shown)) else {
                    continue;
                };
                let is_wanted =
                    if let Some(baseline) = &mut baseline { baseline.has_changed(found).await? } else { true };
                matches.extend(is_wanted.then_some((found, shown)));
            }
            progress.suspend(|| self.print(&matches))?;
            progress.set(examined);
        }
        Ok(examined > 0)
    }

    /// Returns whether the state of `key` could change the result: by its name, it or a directory above it may match.
    fn may_depend_on(&self, key: &str) -> bool {
        let names = parent_markers(key).chain([key]).filter(|name| name.starts_with(self.prefix));
        names.filter_map(|name| Key::try_from(name).ok()).any(|name| {
            let found = Found { key: name, entry: None, user_attributes: UserAttributes::default() };
            let shown = self.shown(&found, &HashSet::new()).unwrap_or_else(|| self.start.show(found.key.as_str()));
            self.meets(&found, &shown, |condition| condition.follows_from_key(&found))
        })
    }

    fn matches(&self, found: &Found, shown: &str) -> bool {
        self.meets(found, shown, |_| true)
    }

    /// Returns whether `found` has the wanted depth, and meets each condition that `applies`.
    fn meets(&self, found: &Found, shown: &str, applies: impl Fn(&Condition) -> bool) -> bool {
        let Conditions { mindepth, maxdepth, .. } = self.arguments.conditions;
        let has_depth = || {
            let depth = found.path().get(self.prefix.len()..).map_or(0, |below| below.split(DELIMITER).count());
            mindepth <= depth && depth <= maxdepth.unwrap_or(usize::MAX)
        };
        let path = if self.start.path_style() == PathStyle::Keys {
            shown.strip_suffix(DELIMITER).unwrap_or(shown)
        } else {
            shown
        };
        self.conditions.iter().all(|it| !applies(it) || it.holds(found, path, &self.caller)) && has_depth()
    }

    /// Returns the result in the form of the argument, or `None` for a directory that a flat mount does not show.
    fn shown<'a>(&'a self, found: &'a Found, hidden: &HashSet<Key>) -> Option<Cow<'a, str>> {
        let shown = self.start.show_listed(&found.key, hidden);
        match self.start.path_style() {
            PathStyle::Flat if found.entry.is_none() => None,
            // As with GNU find, only the argument itself can end with a slash.
            PathStyle::Tree if found.key.as_str() == self.prefix && !self.start.given().is_empty() => {
                Some(self.start.given().into())
            }
            PathStyle::Tree if found.is_directory() => Some(shown.trim_end_matches(DELIMITER).to_owned().into()),
            _ => Some(shown),
        }
    }

    /// Prints the results with one write.
    fn print(&self, matches: &[(&Found, Cow<'_, str>)]) -> Result<(), Failure> {
        let mut text = Vec::new();
        for (found, shown) in matches {
            if self.arguments.json {
                serde_json::to_writer(&mut text, &FoundLine::of(found)).expect("the line has only text and numbers");
            } else {
                text.extend(if self.arguments.print0 { (&**shown).into() } else { console::name(shown) }.as_bytes());
            }
            text.push(if self.arguments.print0 { 0 } else { b'\n' });
        }
        console::bytes(&text)?;
        console::flush()
    }
}

impl<'a> FoundLine<'a> {
    fn of(found: &'a Found) -> Self {
        let entry = found.entry.map(|stamped| stamped.entry);
        let owner = |id| Some(id).filter(|id| *id != DEFAULT_OWNER);
        Self {
            key: found.key.as_str(),
            r#type: type_of(found),
            size: entry.map_or(0, |entry| entry.size_bytes),
            mtime: entry.map(|entry| mtime(&entry.attributes)),
            uid: entry.and_then(|entry| owner(entry.attributes.uid)),
            gid: entry.and_then(|entry| owner(entry.attributes.gid)),
        }
    }
}

#[test]
fn json_fields_are_stable() {
    let found = Found { key: "a/".try_into().unwrap(), entry: None, user_attributes: UserAttributes::default() };
    let expected = r#"{"key":"a/","type":"d","size":0,"mtime":null,"uid":null,"gid":null}"#;
    assert_eq!(serde_json::to_string(&FoundLine::of(&found)).unwrap(), expected);
}
