//! The format of the files with the keys that encrypt disks and backups. Such a file is stored data, so every form that
//! any release has accepted must yield the same keys.

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};

use crate::text::MARK;

/// Maximum number of keys in a file. Each key that is tried on a disk counts against the user's quota in the kernel.
const MAX_KEYS: usize = 4;
const KEY_SIZES_BYTES: [usize; 2] = [32, 64];
/// Number of bytes after which a reader may stop.
#[doc(hidden)]
pub const MAX_FILE_BYTES: u64 = 4096;
/// The format, for error messages.
#[doc(hidden)]
pub const FORMAT: &str = "32 or 64 random bytes, or up to 4 lines with such keys in hexadecimal";

/// Returns the keys of a file. Refuses any text that is not hexadecimal, because a password would not be stretched.
#[doc(hidden)]
pub fn parse(contents: &[u8]) -> Option<Vec<Vec<u8>>> {
    if str::from_utf8(contents).is_err() && KEY_SIZES_BYTES.contains(&contents.len()) {
        return Some(vec![contents.to_vec()]);
    }
    // A byte order mark overrides the encoding. Without one, only the right encoding yields hexadecimal digits.
    [UTF_8, UTF_16LE, UTF_16BE].into_iter().find_map(|encoding| parse_text(&encoding.decode(contents).0))
}

fn parse_text(text: &str) -> Option<Vec<Vec<u8>>> {
    // Each of several concatenated files may start with a byte order mark.
    let lines = text.split(|letter: char| letter.is_whitespace() || letter == MARK);
    let keys: Vec<Vec<u8>> = lines.filter(|line| !line.is_empty()).map(decode_hex).collect::<Option<_>>()?;
    let is_valid = (1..=MAX_KEYS).contains(&keys.len()) && keys.iter().all(|key| KEY_SIZES_BYTES.contains(&key.len()));
    is_valid.then_some(keys)
}

fn decode_hex(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u32> = text.chars().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    digits.chunks(2).map(|pair| u8::try_from(pair[0] * 16 + pair.get(1)?).ok()).collect()
}

#[test]
fn encryption_keys_are_raw_or_hexadecimal_and_never_passwords() {
    assert_eq!(parse(&[0xfe; 64]), Some(vec![vec![0xfe; 64]]));
    let two = format!("{}\r\n\n{}", "fE".repeat(64), "01".repeat(32));
    assert_eq!(parse(two.as_bytes()), Some(vec![vec![0xfe; 64], vec![1; 32]]));
    for text in [String::new(), "password".repeat(4), "a".repeat(65), "\0".repeat(64), format!("{two}\n").repeat(3)] {
        assert_eq!(parse(text.as_bytes()), None, "{text}");
    }
    assert_eq!(parse(&[0xfe; 65]), None);
}

#[test]
fn encryption_keys_may_have_a_byte_order_mark_or_be_utf16() {
    for mark in ["", "\u{feff}"] {
        let text = format!("{mark}{}\r\n{mark}{}\r\n", "fe".repeat(64), "01".repeat(32));
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for contents in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(parse(&contents), Some(vec![vec![0xfe; 64], vec![1; 32]]));
        }
    }
}

#[test]
fn raw_keys_may_begin_like_a_byte_order_mark() {
    for (mark, length) in [(&b"\xff\xfe"[..], 32), (b"\xfe\xff", 64), (b"\xef\xbb\xbf\xff", 64)] {
        let mut key = mark.to_vec();
        key.resize(length, b'a');
        assert_eq!(parse(&key), Some(vec![key]));
    }
    assert_eq!(parse(&[b'a'; 64]), Some(vec![vec![0xaa; 32]]), "text of a raw key's length is hexadecimal");
}

#[test]
fn any_space_separates_encryption_keys() {
    for space in [" ", "\t", "\r", "\u{b}", "\u{85}", "\u{a0}", "\u{2028}", "\u{3000}", "\u{feff}"] {
        let text = format!("{space}{}{space}{}{space}", "fe".repeat(32), "01".repeat(32));
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for contents in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(parse(&contents), Some(vec![vec![0xfe; 32], vec![1; 32]]), "{space:?}");
            assert_eq!(parse(&[&contents[..], b"\xff"].concat()), None, "{space:?}");
        }
    }
}
