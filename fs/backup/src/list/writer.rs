//! Writer for a backup list, in a temporary file.

use std::fs::File;
use std::io::{BufWriter, Write};

use cairn_report::Failure;
use serde::Serialize;

use super::format::{Frame, Header};
use crate::table::{temporary_error, temporary_file};

pub(crate) struct ListWriter {
    output: BufWriter<File>,
    checksum: blake3::Hasher,
}

impl ListWriter {
    pub(crate) fn new(header: Header) -> Result<Self, Failure> {
        let mut writer = Self { output: BufWriter::new(temporary_file()?), checksum: blake3::Hasher::new() };
        writer.add(&Frame::Backup(header))?;
        Ok(writer)
    }

    /// Appends the checksum, and returns the list.
    pub(crate) fn finish(mut self) -> Result<File, Failure> {
        self.add(&Frame::End { blake3: self.checksum.finalize().to_hex().to_string() })?;
        self.output.into_inner().map_err(|error| temporary_error(error.into_error()))
    }

    /// Appends a record, or the header or the checksum.
    pub(crate) fn add(&mut self, value: &impl Serialize) -> Result<(), Failure> {
        let mut line = serde_json::to_vec(value).expect("a record has only text and numbers");
        line.push(b'\n');
        self.checksum.update(&line);
        self.output.write_all(&line).map_err(temporary_error)
    }
}
