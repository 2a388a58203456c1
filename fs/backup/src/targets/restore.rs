//! Chooses the backups that a restore uses, and downloads their lists.

use std::cmp::Reverse;
use std::fs::File;

use cairn_report::Failure;

use super::format::manifest::{FILES_STREAM, METADATA_STREAM, SETTINGS_STREAM};
use super::format::names::RunId;
use super::inventory::Found;
use super::pieces::{PRUNED_MESSAGE, PackedCopies};
use super::storage::{Backup, Target};
use super::store::{Fetched, intact};
use crate::earlier::list_time;
use crate::restore::administration::SavedSettings;
use crate::restore::{Restore, RestoreOptions, Sources, WantedSettings};
use crate::scope::Scope;
use crate::table::path_of;

struct Download {
    backup: Backup,
    files: File,
    copies: PackedCopies,
    settings: Option<SavedSettings>,
}

impl Target {
    /// Plans a restore of the newest backups whose lists are intact, or of the one that the location names.
    pub async fn plan_restore(&self, options: RestoreOptions) -> Result<Restore, Failure> {
        let (series, earlier) = self.series().await?;
        let (mut lists, mut sources) = (Vec::new(), Sources::default());
        let wants_settings = match options.settings {
            WantedSettings::Protection => options.wanted == Scope::All,
            wanted => wanted == WantedSettings::All,
        };
        for target in series {
            let Some(download) = target.download_newest(wants_settings, &mut sources.skipped).await? else { continue };
            let path = path_of(&download.files);
            download.copies.plan_reads(&path, &options.wanted)?;
            lists.push((download.backup.manifest.time(), path, target.url(&download.backup.run.manifest())));
            sources.copies.push(Box::new(download.copies));
            sources.files.push(download.files);
            sources.settings = sources.settings.or(download.settings);
        }
        lists.extend(earlier.lists.iter().map(|path| (list_time(path), path.clone(), path.display().to_string())));
        lists.sort_by_key(|(time, ..)| Reverse(*time));
        if !earlier.lists.is_empty() {
            sources.copies.push(Box::new(earlier));
        }
        sources.lists = lists.into_iter().map(|(_, path, name)| (path, name)).collect();
        Restore::new(sources, options, self.notify)
    }

    /// Downloads the newest metadata of the masters, or that of the named backup. Returns it with its backup's name.
    pub async fn download_metadata(&self) -> Result<(File, String), Failure> {
        let unusable = |damage| self.error(format!("{damage}; name an earlier backup from cairn backup list"));
        for Found { run, backup, .. } in self.inventory().await? {
            let backup = backup.map_err(unusable)?;
            if backup.manifest.streams.contains_key(METADATA_STREAM) {
                return Ok((
                    self.get_stream(&backup, METADATA_STREAM).await?.map_err(unusable)?,
                    self.url(&run.manifest()),
                ));
            }
        }
        Err(self
            .error("only an administrator's encrypted backup of all keys has the metadata, and this target has none"))
    }

    /// Returns the newest backup of this series whose lists are intact, and adds the damage of newer ones to `skipped`.
    async fn download_newest(
        &self,
        wants_settings: bool,
        skipped: &mut Vec<String>,
    ) -> Result<Option<Download>, Failure> {
        for (index, (run, _)) in self.selected_runs().await?.into_iter().enumerate() {
            match self.download(run, wants_settings).await? {
                Ok(download) if self.location.backup.is_none() && self.is_outdated_copy(&download.backup).await? => {}
                Ok(download) => return Ok(Some(download)),
                Err(_) if index == 0 && self.has_expired(run).await? => return Err(Failure::other(PRUNED_MESSAGE)),
                Err(damage) => match damage.local_remedy() {
                    Some(remedy) => return Err(self.error(format!("nothing was restored: {damage}; {remedy}"))),
                    None => skipped.push(damage.to_string()),
                },
            }
        }
        if skipped.is_empty() {
            skipped.push("the newest backup is missing".to_owned());
        }
        Ok(None)
    }

    async fn download(&self, run: RunId, wants_settings: bool) -> Fetched<Download> {
        let backup = intact!(self.backup(run).await);
        let files = intact!(self.get_stream(&backup, FILES_STREAM).await);
        let copies = intact!(PackedCopies::open(self, &backup).await);
        let mut settings = None;
        if wants_settings && backup.manifest.streams.contains_key(SETTINGS_STREAM) {
            let stream = intact!(self.get_stream(&backup, SETTINGS_STREAM).await);
            settings = Some(SavedSettings::read(&stream, backup.key.encrypts())?);
        }
        Ok(Ok(Download { backup, files, copies, settings }))
    }
}
