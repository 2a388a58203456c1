//! Brings files back from the history: plans and applies `cairn undo`, `cairn revert` and `cairn undelete`.
//!
//! - An undo lists the changes with [`RecentChanges`], plans one with [`Chosen::preview`], and then calls
//!   [`Preview::check`] and [`CheckedUndo::apply`]. [`Outcome::status`] is success only if the whole change is reversed.
//! - [`revert_file()`] and [`TreeRevert`] return a file or a tree to an earlier state. [`revert_to_version`] needs no
//!   history.
//! - [`Undelete`] restores deleted files, and changes no existing key.
//! - [`copy_file`] and [`TreeCopy`] copy a present or past state to other keys, for `cairn cp`.
//!
//! Each command but `cp` only yields keys with their wanted and current states. One function chooses the action or the
//! conflict for each, and one executor applies the actions. All futures are `Send`.
//!
//! The caller shows the previews and asks for confirmation. Warnings and progress go to its [`cairn_report::Reporter`].

#![allow(missing_docs, reason = "the crate is not part of the public API")]

mod action;
mod actor;
mod copy;
mod decision;
mod deleted_files;
mod exactness;
mod executor;
mod journals;
pub mod key_streams;
mod namesakes;
pub mod object_versions;
mod parents;
mod point;
mod revert_file;
mod revert_tree;
mod revert_version;
mod settings;
mod states;
mod undelete;
mod undo;

pub use actor::{OriginFields, program_of};
pub use copy::{CopyReport, TreeCopy, copy_file};
pub use deleted_files::{DeletedFiles, SeparateDeletions};
pub use exactness::Exactness;
pub use executor::Applied;
pub use point::{
    STATE_PREFIX, VERSION_PREFIX, VERSIONED_PREFIX, check_version, end_name, exact_point, uncommitted_version,
};
pub use revert_file::{Replaceable, RevertReport, keeps_versions, revert_file};
pub use revert_tree::{Counts, PlannedChange, Survey, TreeRevert};
pub use revert_version::revert_to_version;
pub use settings::{ReturningSetting, SettingCounts};
pub use states::HeldState;
pub use undelete::{Undelete, UndeleteReport};
pub use undo::activity::{Activity, ActivityLine, Tally};
pub use undo::elsewhere::OtherKeys;
pub use undo::outcome::{Outcome, Remainder};
pub use undo::report::{ListedAction, ListedChange, ListedConflict, Report};
pub use undo::search::Search;
pub use undo::uncommitted::is_loss_record;
pub use undo::{CheckedUndo, Chosen, Consent, Preview, RecentChanges};

/// Does not compile unless a server with several threads can run each command.
#[expect(dead_code, reason = "it is only compiled")]
fn futures_are_send(undelete: &Undelete<'_>, revert: &TreeRevert<'_>, chosen: &Chosen<'_>, key: &cairn_client::Key) {
    fn check(_: impl Send) {}
    let (client, reporter, point) = (undelete.client, undelete.reporter, cairn_client::Point::State(0));
    check(RecentChanges::read(client, reporter, ("", ""), Vec::new(), Search::default()));
    check(async { chosen.preview(client, reporter, false).await?.check(Consent::default()).await?.apply().await });
    check(revert_file(client, reporter, key, &point, Exactness::Required, Replaceable::Kept));
    check(TreeRevert::new(&client.view(), client, "", false, Exactness::Required, reporter));
    check(revert.survey(|_| {}));
    check(revert.undo_point(&Survey::default()));
    check(revert.apply(&Survey::default()));
    check(revert.release());
    check(async {
        TreeCopy::new(&client.view(), "", "", Exactness::Required, reporter).await.ok()??.run().await.ok()?;
        copy_file(client, client.look_up(key).await.ok()??.into(), key).await.ok()
    });
    check(undelete.restore_state("", &point, Exactness::Required));
    check(async {
        let deleted = DeletedFiles::new(client, "", None).await?;
        deleted.separate_deletions().await?;
        undelete.restore_deleted(&deleted).await
    });
}
