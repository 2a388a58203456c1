//! Backups and disaster recovery.

mod file_backups;
mod lost_majority;
mod master_backup_files;
mod master_backups;
mod master_restore;
mod open_files;
mod outdated_metadata;
