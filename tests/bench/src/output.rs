use std::path::Path;
use std::{fs, io};

/// Writes a report to `name.md` and `name.json` in `directory`, creating the directory if needed.
pub(super) fn write(directory: &Path, name: &str, markdown: &str, json: &str) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    fs::write(directory.join(format!("{name}.md")), markdown)?;
    fs::write(directory.join(format!("{name}.json")), json)
}
