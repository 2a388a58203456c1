//! Keeps the masters that a client has learned, so that it still connects after all configured ones are gone.
//!
//! Only a client with an access key does so. Without TLS, a kept address could lead to another cluster unnoticed.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use cairn_client::Client;
use cairn_disk::parent_of;
use cairn_proto::values;
use tempfile::NamedTempFile;

/// The kept addresses for one list of configured masters.
#[derive(Debug, Clone)]
pub(crate) struct KnownMasters {
    configured: Vec<String>,
    file: PathBuf,
}

impl KnownMasters {
    pub(super) fn of(configured: Vec<String>) -> Option<Self> {
        let base = std::env::var_os("XDG_STATE_HOME").filter(|path| !path.is_empty()).map(PathBuf::from);
        let base = base.or_else(|| Some(std::env::home_dir()?.join(".local/state")))?;
        let name = blake3::hash(configured.join(",").as_bytes()).to_hex();
        Some(Self { file: base.join("cairn/masters").join(&name[..32]), configured })
    }

    /// Returns the kept addresses that are not configured. A missing or damaged file has none.
    pub(super) fn read(&self) -> Vec<String> {
        fs::read_to_string(&self.file).ok().and_then(|text| values::addresses(&text).ok()).unwrap_or_default()
    }

    /// Requests the masters, and keeps them. A failure affects only later commands, and only once the masters move.
    pub(super) async fn refresh(&self, client: &Client) {
        match client.master_addresses().await {
            Ok(masters) => {
                drop(self.keep(masters).inspect_err(|error| tracing::debug!(%error, "cannot keep the masters")));
            }
            Err(error) => tracing::debug!(%error, "cannot learn the masters"),
        }
    }

    /// Keeps the masters that the session of `client` reports, for as long as the client exists.
    pub(crate) fn follow(self, client: &Client) {
        let mut learned = client.learned_masters();
        learned.mark_changed();
        tokio::spawn(async move {
            while learned.changed().await.is_ok() {
                let masters = learned.borrow_and_update().clone();
                // The file may be on a slow disk, or on this very mount.
                let known = self.clone();
                let kept = tokio::task::spawn_blocking(move || known.keep(masters)).await;
                if let Err(error) = kept.map_err(io::Error::other).flatten() {
                    tracing::warn!(%error, file = %self.file.display(), "cannot keep the masters' new addresses");
                }
            }
        });
    }

    fn keep(&self, mut masters: Vec<String>) -> io::Result<()> {
        if masters.is_empty() {
            return Ok(());
        }
        masters.retain(|master| !self.configured.contains(master));
        masters.sort_unstable();
        if masters == self.read() {
            return Ok(());
        }
        fs::create_dir_all(parent_of(&self.file))?;
        let mut file = NamedTempFile::new_in(parent_of(&self.file))?;
        writeln!(file, "{}", masters.join(","))?;
        file.as_file().sync_all()?;
        file.persist(&self.file)?;
        Ok(())
    }
}
