//! Decoding of the text that users supply. No error quotes the input, because it may hold a secret.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::UTF_8;

/// The byte order mark. Each of several joined files may begin with one.
pub const MARK: char = '\u{feff}';

/// Error returned when a file or a document cannot be read as text.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// The file cannot be read.
    #[error("{0}; check the path and the permissions")]
    Unreadable(#[from] io::Error),
    /// The file is longer than this number of bytes.
    #[error("it has more than {0} bytes; check the path")]
    TooLong(u64),
    /// The bytes are not valid in UTF-8, or in the encoding that their mark names.
    #[error("it is saved in an unknown encoding; save it as UTF-8")]
    UnknownEncoding,
    /// The text has a NUL character.
    #[error("it has NUL bytes, as UTF-16 without a byte order mark does; save it as UTF-8")]
    Nul,
}

/// Reads a file of at most `limit_bytes` with [`decode`].
pub fn read(path: &Path, limit_bytes: u64) -> Result<String, TextError> {
    Ok(decode(&read_bytes(path, limit_bytes)?)?.into_owned())
}

/// Reads a file of at most `limit_bytes`.
pub fn read_bytes(path: &Path, limit_bytes: u64) -> Result<Vec<u8>, TextError> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit_bytes { Err(TextError::TooLong(limit_bytes)) } else { Ok(bytes) }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and removes the mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    match decode_lossy(bytes) {
        (text, _) if text.contains('\0') => Err(TextError::Nul),
        (_, true) => Err(TextError::UnknownEncoding),
        (text, false) => Ok(text),
    }
}

/// Like [`decode`], but replaces invalid bytes with U+FFFD. Also returns whether there were any.
pub fn decode_lossy(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    let (text, _, is_lossy) = UTF_8.decode(bytes);
    // `iconv` adds a second mark to a file that has one.
    (if text.starts_with(MARK) { text.trim_start_matches(MARK).to_owned().into() } else { text }, is_lossy)
}

/// Returns the ASCII characters of a PEM file. Such files are often joined from parts with different encodings, so
/// they cannot be decoded as a whole.
pub fn pem_characters(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().copied().filter(|byte| *byte != 0 && byte.is_ascii()).collect()
}

/// Returns the cause and the next step if the line around the byte `offset` has a space that is not ASCII. An editor
/// does not show the difference, and a parser reports only an unexpected character.
pub fn unusual_space(text: &str, offset: usize) -> Option<String> {
    let line = text.lines().nth(text.get(..offset)?.matches('\n').count())?;
    let is_unusual = |next: char| !next.is_ascii() && (next.is_whitespace() || matches!(next, '\u{200b}' | MARK));
    let (column, space) = (1..).zip(line.chars()).find(|(_, next)| is_unusual(*next))?;
    let name = if matches!(space, '\u{a0}' | '\u{202f}') { "a no-break space" } else { "an invisible character" };
    Some(format!("column {column} has {name} (U+{:04X}); replace it with an ordinary space", u32::from(space)))
}

#[cfg(test)]
mod tests {
    use super::{TextError, decode, read, unusual_space};

    const TEXT: &str = "name = 'Zürich'\r\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn mark_selects_the_encoding() {
        assert_eq!(decode(TEXT.as_bytes()).unwrap(), TEXT);
        for text in [format!("\u{feff}{TEXT}"), format!("\u{feff}\u{feff}{TEXT}")] {
            for bytes in [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), text.into_bytes()] {
                assert_eq!(decode(&bytes).unwrap(), TEXT);
            }
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_cause() {
        let utf32 = format!("\u{feff}{TEXT}").chars().flat_map(|next| u32::from(next).to_le_bytes()).collect();
        for bytes in [utf16(TEXT, u16::to_le_bytes), utf16(TEXT, u16::to_be_bytes), utf32] {
            assert!(matches!(decode(&bytes), Err(TextError::Nul)));
        }
        for bytes in [&b"Z\xfcrich"[..], b"\xff\xfea\0b"] {
            assert!(matches!(decode(bytes), Err(TextError::UnknownEncoding)));
        }
    }

    #[test]
    fn long_file_is_refused_and_not_cut() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "word").unwrap();
        assert_eq!(read(file.path(), 4).unwrap(), "word");
        assert!(matches!(read(file.path(), 3), Err(TextError::TooLong(3))));
    }

    #[test]
    fn unusual_space_is_found_only_in_the_given_line() {
        let text = "a = 1\nä\u{a0}= 2\n\u{feff}b = 3";
        assert_eq!(unusual_space(text, 5), None);
        assert!(unusual_space(text, 6).unwrap().starts_with("column 2 has a no-break space (U+00A0)"));
        assert!(unusual_space(text, text.len()).unwrap().starts_with("column 1 has an invisible character (U+FEFF)"));
    }
}
