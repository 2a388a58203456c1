//! A sorted temporary file of lines with one length, which is searched without being held in memory.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use cairn_report::Failure;

pub(crate) struct Table {
    file: File,
    /// The length of a line, with its line feed.
    width: usize,
    rows: u64,
}

pub(crate) fn temporary_file() -> Result<File, Failure> {
    tempfile::tempfile().map_err(temporary_error)
}

/// Returns a path that opens a temporary file. The file has no name, so a killed command leaves no key names behind.
pub(crate) fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

pub(crate) fn temporary_error(error: io::Error) -> Failure {
    Failure::file("use a temporary file in", std::env::temp_dir())(error)
}

/// Returns a temporary file with `lines`, positioned at its start.
pub(crate) fn write_lines(lines: impl Iterator<Item = Result<String, Failure>>) -> Result<File, Failure> {
    let mut output = BufWriter::new(temporary_file()?);
    for line in lines {
        writeln!(output, "{}", line?).map_err(temporary_error)?;
    }
    output.rewind().map_err(temporary_error)?;
    output.into_inner().map_err(|error| temporary_error(error.into_error()))
}

/// Returns the lines of a temporary file, from its start.
pub(crate) fn read_lines(mut file: &File) -> impl Iterator<Item = Result<String, Failure>> {
    let failed = file.rewind().err().map(Err);
    failed.into_iter().chain(BufReader::new(file).lines()).map(|line| line.map_err(temporary_error))
}

impl Table {
    pub(crate) fn new(file: File) -> Result<Self, Failure> {
        let width = read_lines(&file).next().transpose()?.map_or(1, |line| line.len() + 1);
        let rows = file.metadata().map_err(temporary_error)?.len() / width as u64;
        Ok(Self { file, width, rows })
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    fn row(&self, index: u64) -> Result<String, Failure> {
        let mut line = vec![0; self.width - 1];
        self.file.read_exact_at(&mut line, index * self.width as u64).map_err(temporary_error)?;
        String::from_utf8(line).map_err(|_| temporary_error(io::ErrorKind::InvalidData.into()))
    }

    /// Returns the lines that start with `prefix`, each converted by `parse`.
    pub(crate) fn find<T>(
        &self,
        prefix: String,
        parse: fn(&str) -> Option<T>,
    ) -> Result<impl Iterator<Item = Result<T, Failure>> + Send + Sync + Clone, Failure> {
        let (mut low, mut high) = (0, self.rows);
        while low < high {
            let middle = low.midpoint(high);
            if self.row(middle)? < prefix { low = middle + 1 } else { high = middle }
        }
        let rows = (low..self.rows).map(|index| self.row(index));
        let rows = rows.take_while(move |row| row.as_ref().map_or(true, |row| row.starts_with(&prefix)));
        Ok(rows.map(move |row| parse(&row?).ok_or_else(|| temporary_error(io::ErrorKind::InvalidData.into()))))
    }
}

#[test]
fn table_finds_all_lines_with_a_prefix() {
    for lines in [&[][..], &["b1"], &["a1", "b1", "b2", "b3", "d1"]] {
        let table = Table::new(write_lines(lines.iter().map(|line| Ok((*line).to_owned()))).unwrap()).unwrap();
        for prefix in ["", "0", "a", "b", "b2", "c", "d", "e"] {
            let found = table.find(prefix.to_owned(), |line| Some(line.to_owned())).unwrap().map(Result::unwrap);
            assert!(found.eq(lines.iter().copied().filter(|line| line.starts_with(prefix))), "{prefix} in {lines:?}");
        }
    }
}
