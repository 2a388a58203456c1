//! `cairn get`: downloads a file or a tree.

mod listing;
mod target;
mod tree;

use std::path::{Path, PathBuf};

use cairn_client::Client;
use cairn_proto::records::Key;
use cairn_report::{ExitStatus, Failure};
use clap::Args;

use crate::arguments::history_point::SourceArguments;
use crate::connection::CopyArguments;
use crate::keys::directory_note::suggest_recursive;
use crate::names::{Role, resolve};
use crate::output::{Progress, console};
use target::{GetTarget, download};
use tree::TreeDownload;

/// Arguments of `cairn get`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cairn get photo.jpg\n  cairn get photos/a.jpg /tmp/copy.jpg\n  cairn get notes.txt --at 2h\n  cairn get -r www ./site"
)]
pub(crate) struct GetArguments {
    /// File to read
    key: String,

    /// Destination file or directory; `-` for standard output [default: the last component of the key]
    file: Option<PathBuf>,

    /// Download the keys under KEY/ into the directory FILE, with permissions (less the umask), times, links and
    /// user.* attributes, but not owners; s3:// means all keys
    #[arg(short, long, conflicts_with = "version_id")]
    recursive: bool,

    #[command(flatten)]
    source: SourceArguments,

    #[command(flatten)]
    copying: CopyArguments,
}

impl GetArguments {
    pub(crate) fn subject(&self) -> String {
        format!("get {}", console::name_in_message(&self.key))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let name = resolve(self.copying.cluster_mut(), &self.key, Role::Entry).await?;
        if self.recursive {
            let download = TreeDownload::new(name, self.file)?;
            let at = &self.source.at;
            let run = async |client: &Client| {
                download.run(&at.view(client, download.name.prefix()).await?, at.exactness()).await
            };
            return self.copying.cluster().with_client("get", run).await;
        }
        let key = self.source.key_of(&name)?;
        let path = target_path(&key, self.file)?;
        self.copying
            .cluster()
            .with_client("get", async |client| fetch(client, &self.source, &key, &path).await)
            .await?;
        Ok(ExitStatus::Done)
    }
}

/// Returns the destination path. If `given` is a directory or `None`, the file is named after the last component of the
/// key.
fn target_path(key: &Key, given: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let directory = match given {
        Some(path) if path.is_dir() => path,
        Some(path) => return Ok(path),
        None => PathBuf::new(),
    };
    let name = Path::new(key.as_str()).file_name();
    Ok(directory.join(name.ok_or_else(|| Failure::NoFileName(PathBuf::from(key.as_str())))?))
}

async fn fetch(client: &Client, source: &SourceArguments, key: &Key, path: &Path) -> Result<(), Failure> {
    let view = source.at.view_of_file(client, key.as_str()).await?;
    let blob = suggest_recursive(&view, key.as_str(), source.find(&view, key).await).await?;
    let mut progress = Progress::new(key.as_str(), Some(blob.blob().size_bytes));
    let target = GetTarget::create(path, &blob.entry().attributes)?;
    download(client, blob, target, &mut progress).await
}

#[cfg(test)]
mod tests {
    use super::target_path;
    use cairn_proto::records::Key;
    use cairn_report::Failure;
    use std::path::{Path, PathBuf};

    fn target(key: &str, given: Option<&Path>) -> Result<PathBuf, Failure> {
        target_path(&Key::try_from(key).unwrap(), given.map(Path::to_owned))
    }

    #[test]
    fn target_defaults_to_the_last_part_of_the_key() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(target("a/b.txt", None).unwrap(), Path::new("b.txt"));
        assert_eq!(target("a/b.txt", Some(Path::new("c"))).unwrap(), Path::new("c"));
        assert_eq!(target("a/b.txt", Some(Path::new("-"))).unwrap(), Path::new("-"));
        assert_eq!(target("a/b.txt", Some(directory.path())).unwrap(), directory.path().join("b.txt"));
        assert!(matches!(target("..", None), Err(Failure::NoFileName(_))));
    }
}
