//! Finds the files that the problems of segments affect, through the indexes from segments to blobs.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::VersionId;
use cairn_proto::wire::FsckProblemKind;

use super::checked_page::RECORDS_PER_PAGE;
use super::reporter::{FsckError, Problem, Reporter, run_step};
use crate::state::State;
use crate::state::failure::StateError;
use crate::state::totals::{Index, unless_damaged};
use crate::store::View;

/// Maximum number of entries in each cache. A lost file that a cache has dropped may be reported again.
const CACHE_LIMIT: usize = 16_384;

/// A current file, a noncurrent object version or a former version.
#[derive(Debug, Clone)]
struct User {
    blob: BlobId,
    key: String,
    is_former_version: bool,
    version: Option<VersionId>,
}

/// Adds keys to problems. A problem of a chunk gets one key, and a lost segment is reported for each of its users.
///
/// A *list* is the prefix of the index entries that lead from one segment or extent page to its blobs. The caches keep
/// the work for a file with many segments and versions from growing with their product.
#[derive(Debug, Default)]
pub(super) struct AffectedFiles {
    pending: VecDeque<Problem>,
    /// The blobs for which the first pending problem has yet to be reported.
    unreported: Vec<BlobId>,
    main_users: HashMap<Bytes, Option<User>>,
    lost_lists: HashSet<Bytes>,
    lost_blobs: HashSet<BlobId>,
}

impl AffectedFiles {
    /// Reports `problems` with the keys that their files have in `view`.
    pub(super) async fn report(
        mut self,
        view: &Arc<dyn View>,
        problems: Vec<Problem>,
        reporter: &mut Reporter,
    ) -> Result<Self, FsckError> {
        self.pending = problems.into();
        while !self.pending.is_empty() {
            let named;
            (self, named) = run_step(view, self, Self::next_page).await?;
            reporter.report(named).await?;
        }
        Ok(self)
    }

    fn next_page(&mut self, state: &State<'_>) -> Result<Vec<Problem>, StateError> {
        let mut named = Vec::new();
        for _ in 0..RECORDS_PER_PAGE {
            let Some(problem) = self.pending.front().cloned() else { break };
            match self.unreported.pop() {
                Some(blob) => named.extend(name_users(state, blob, &problem)?),
                None => named.extend(self.begin(state, problem)?),
            }
            if self.unreported.is_empty() {
                self.pending.pop_front();
            }
        }
        Ok(named)
    }

    /// Returns `problem` with its main user, unless that is among the users of a lost segment that this call queues.
    fn begin(&mut self, state: &State<'_>, problem: Problem) -> Result<Option<Problem>, StateError> {
        let Some(segment) = problem.segment else { return Ok(Some(problem)) };
        if self.main_users.len().max(self.lost_lists.len()).max(self.lost_blobs.len()) >= CACHE_LIMIT {
            (self.main_users, self.lost_lists, self.lost_blobs) = Default::default();
        }
        let lists = lists_of(state, segment)?;
        let main = main_user(lists.iter().map(|list| self.main_user_of(state, list)))?;
        if problem.kind == FsckProblemKind::LostSegment {
            let new_main = main.as_ref().map(|user| user.blob).filter(|blob| self.lost_blobs.insert(*blob));
            let new_lists = lists.into_iter().filter(|list| self.lost_lists.insert(list.clone()));
            for id in new_lists.flat_map(|list| state.ids_under(list)) {
                let blob = BlobId::from_bytes(id?);
                self.unreported.extend(self.lost_blobs.insert(blob).then_some(blob));
            }
            if let Some(blob) = new_main {
                self.unreported.push(blob);
                return Ok(None);
            }
        }
        Ok(Some(match main {
            Some(user) => user.name(problem),
            None => problem,
        }))
    }

    fn main_user_of(&mut self, state: &State<'_>, list: &Bytes) -> Result<Option<User>, StateError> {
        if !self.main_users.contains_key(list) {
            let users = state
                .ids_under(list.clone())
                .map(|id| Ok(User::read(state, BlobId::from_bytes(id?), 1)?.into_iter().next()));
            self.main_users.insert(list.clone(), main_user(users)?);
        }
        Ok(self.main_users[list].clone())
    }
}

fn lists_of(state: &State<'_>, segment: SegmentId) -> Result<Vec<Bytes>, StateError> {
    let pages = state.ids_under(Index::PagesOfSegment.prefix(segment.as_bytes()));
    let lists = pages.map(|page| Ok(Index::BlobsOfPage.prefix(&page?)));
    lists.chain([Ok(Index::BlobsOfSegment.prefix(segment.as_bytes()))]).collect()
}

/// Returns the first file or object version among `users`, or else a former version.
fn main_user(users: impl Iterator<Item = Result<Option<User>, StateError>>) -> Result<Option<User>, StateError> {
    let mut main = None;
    for user in users.filter_map(Result::transpose) {
        if !main.insert(user?).is_former_version {
            break;
        }
    }
    Ok(main)
}

/// Returns `problem` once for each user of `blob`.
pub(super) fn name_users(state: &State<'_>, blob: BlobId, problem: &Problem) -> Result<Vec<Problem>, StateError> {
    Ok(User::read(state, blob, usize::MAX)?.into_iter().map(|user| user.name(problem.clone())).collect())
}

impl User {
    /// Returns the file of a blob and up to `limit` noncurrent versions, or else a former version. Returns nothing for a
    /// blob that only awaits collection, and for a damaged record, which another check reports.
    fn read(state: &State<'_>, blob: BlobId, limit: usize) -> Result<Vec<Self>, StateError> {
        let found = unless_damaged(state.blob(blob))?.flatten().filter(|found| found.record.is_retained());
        let Some(record) = found.map(|found| found.record) else { return Ok(Vec::new()) };
        let user = |key, version| Self { blob, key, is_former_version: record.is_expendable(), version };
        let versions = state.object_versions_of_blob(&record, limit)?.into_iter().filter(|found| !found.is_latest());
        let mut users: Vec<_> = versions.map(|found| user(found.key.to_string(), Some(found.version_id()))).collect();
        if users.is_empty() || !record.is_noncurrent() {
            users.insert(0, user(state.reported_key_of_blob(&record)?.to_string(), None));
        }
        Ok(users)
    }

    fn name(self, problem: Problem) -> Problem {
        let Self { blob, key, is_former_version, version } = self;
        Problem { blob: Some(blob), key: Some(key), is_former_version, version, ..problem }
    }
}
