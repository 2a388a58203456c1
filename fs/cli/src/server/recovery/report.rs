//! The output of `cairn server recover`.

use std::path::PathBuf;

use serde::Serialize;

use crate::master::RestoredBackup;
use crate::repair::LOST_CHANGES;

/// The source from which the new master was built.
#[derive(Debug, Serialize)]
#[serde(tag = "source", rename_all = "snake_case")]
pub(super) enum Origin {
    Master {
        path: PathBuf,
        /// The names of the other members of its group.
        excluded: Vec<String>,
    },
    Backup {
        path: PathBuf,
        #[serde(flatten)]
        contents: RestoredBackup,
    },
}

/// JSON output of `cairn server recover`.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) recovered: bool,
    /// The disk of the new master.
    pub(super) disk: PathBuf,
    #[serde(flatten)]
    pub(super) origin: Origin,
}

impl Report {
    pub(super) fn losses(&self) -> String {
        match &self.origin {
            Origin::Master { excluded, .. } => {
                let names = if excluded.is_empty() { String::new() } else { format!(" ({})", excluded.join(", ")) };
                format!(
                    "It lacks any changes that only the other masters{names} had received. {LOST_CHANGES}\n\
                     Recently revoked access keys and S3 secrets may be valid again; check cairn access-key list."
                )
            }
            Origin::Backup { contents, .. } => format!("It lacks all later changes. {}", contents.warnings()),
        }
    }

    pub(super) fn text(&self) -> String {
        let source = match &self.origin {
            Origin::Master { path, .. } => format!("the surviving master in {}", path.display()),
            Origin::Backup { path, contents } => format!("the {} in {}", contents.description(), path.display()),
        };
        let (disk, losses) = (self.disk.display(), self.losses());
        if self.recovered {
            format!(
                "{disk} now holds the only master, with the metadata of {source}.\n\n{losses}\n\n\
                 Start the server. Files can then be read, but not written until you recover the newer files and \
                 accept the metadata: cairn orphans adopt --all, then cairn orphans delete."
            )
        } else {
            format!(
                "{disk} would hold the only master, with the metadata of {source}.\n\n{losses}\n\n\
                 Nothing was changed. If the other masters are lost permanently, repeat this command with --yes, on \
                 this host only."
            )
        }
    }
}
