//! The encoding of documents that users write.

/// Removes the byte order mark of UTF-8. Fails with the cause for that of UTF-16.
pub(crate) fn without_byte_order_mark(document: &[u8]) -> Result<&[u8], &'static str> {
    match document {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err("the document is saved as UTF-16; save it as UTF-8"),
        [0xef, 0xbb, 0xbf, text @ ..] | text => Ok(text),
    }
}
