//! Chooses the backup of a target that a restore uses, and downloads its lists.

use std::fs::File;
use std::path::Path;

use super::format::manifest::{FILES_STREAM, SETTINGS_STREAM};
use super::format::names::RunId;
use super::pieces::{PRUNED_MESSAGE, PackedCopies};
use super::settings::SavedSettings;
use super::storage::{Backup, Fetched, Target, intact};
use super::table::path_of;
use crate::directory::BackupDirectory;
use crate::error::BackupError;
use crate::restore::{Restore, RestoreOptions, RestoreProblem};

#[non_exhaustive]
pub struct ChosenBackup {
    pub restore: Restore,
    /// The access keys, quotas, schedules and queues, if they were asked for.
    pub settings: Option<SavedSettings>,
    /// A problem for each newer backup that is damaged.
    pub skipped: Vec<RestoreProblem>,
}

struct Download {
    backup: Backup,
    files: File,
    copies: PackedCopies,
    settings: Option<File>,
}

impl Target {
    /// Plans a restore of the newest backup whose lists are intact, or of the one that the URL names.
    pub async fn plan_restore(
        &self,
        options: RestoreOptions,
        with_settings: bool,
    ) -> Result<ChosenBackup, BackupError> {
        let (runs, mut skipped) = (self.selected_runs().await?, Vec::new());
        for (index, (run, _)) in runs.iter().enumerate() {
            let Download { backup, files, copies, settings } = match self.download(*run, with_settings).await? {
                Ok(download) if self.location.backup.is_none() && self.is_outdated_copy(&download.backup).await? => {
                    continue;
                }
                Ok(download) => download,
                Err(_) if self.has_expired(*run).await? && index == 0 => return Err(self.error(PRUNED_MESSAGE)),
                Err(damage) => {
                    let next_step = match damage.local_remedy() {
                        Some(remedy) => remedy,
                        None if options.overwrite || index + 1 == runs.len() => {
                            "restore that object at the target, or name an earlier backup from cairn backup list"
                        }
                        None => {
                            skipped.push(RestoreProblem::Incomplete(format!(
                                "{damage}; restoring an earlier backup instead"
                            )));
                            continue;
                        }
                    };
                    return Err(self.error(format!("nothing was restored: {damage}; {next_step}")));
                }
            };
            let name = BackupDirectory::new(Path::new(&self.url(&backup.run.manifest())), self.notify);
            if with_settings && settings.is_none() {
                return Err(name.error(
                    "nothing was restored: only an administrator's backup of all keys has the settings; omit --settings",
                ));
            }
            let (settings, path) = (settings.as_ref().map(SavedSettings::read).transpose()?, path_of(&files));
            copies.plan_reads(&path, &options.wanted)?;
            let restore = Restore::of_download(name, (files, path), Box::new(copies), options)?;
            return Ok(ChosenBackup { restore, settings, skipped });
        }
        Err(self
            .error("nothing was restored: the newest backup is missing; name an earlier one from cairn backup list"))
    }

    /// Returns the error with which a restore has ended. Unlike an outage, a pruned backup cannot be waited for.
    #[must_use]
    pub fn restore_error(&self, error: BackupError) -> BackupError {
        match error {
            BackupError::NotReady(why) if why == PRUNED_MESSAGE => self.error(why),
            other => other,
        }
    }

    async fn download(&self, run: RunId, with_settings: bool) -> Fetched<Download> {
        let backup = intact!(self.backup(run).await);
        let files = intact!(self.get_stream(&backup, FILES_STREAM).await);
        let copies = intact!(PackedCopies::open(self, &backup).await);
        let has_settings = with_settings && backup.manifest.streams.contains_key(SETTINGS_STREAM);
        let settings = if has_settings { Some(intact!(self.get_stream(&backup, SETTINGS_STREAM).await)) } else { None };
        Ok(Ok(Download { backup, files, copies, settings }))
    }
}
