//! The internal keys in which S3 gateways keep multipart uploads.

/// The length of an upload id, in lower-case hexadecimal digits.
const ID_DIGITS: usize = 32;
/// The length of a part number, in decimal digits.
const NUMBER_DIGITS: usize = 5;

/// A key of a multipart upload. Keys of any other form are ordinary, even under [`UploadKey::ROOT`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum UploadKey<'a> {
    /// `.s3/uploads/<object>\x01<id>`, which exists while the upload is open.
    Record {
        /// The key of the future object.
        object: &'a str,
        /// The id of the upload.
        id: &'a str,
    },
    /// `.s3/parts/<id>/<number>`.
    Part {
        /// The id of the upload.
        id: &'a str,
    },
}

impl<'a> UploadKey<'a> {
    /// The prefix of all these keys.
    pub const ROOT: &'static str = ".s3/";
    /// The prefix of all records.
    pub const RECORDS: &'static str = ".s3/uploads/";
    /// The prefix of all parts.
    pub const PARTS: &'static str = ".s3/parts/";
    /// Separates the object from the id. It is the lowest character of a key, so uploads sort by their objects.
    pub const ID_SEPARATOR: char = '\u{1}';

    /// Returns `None` for an ordinary key.
    #[must_use]
    pub fn parse(key: &'a str) -> Option<Self> {
        let is_id = |id: &str| id.len() == ID_DIGITS && id.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
        if let Some(name) = key.strip_prefix(Self::RECORDS) {
            let (object, id) = name.rsplit_once(Self::ID_SEPARATOR)?;
            return is_id(id).then_some(Self::Record { object, id });
        }
        let (id, number) = key.strip_prefix(Self::PARTS)?.split_once('/')?;
        let is_number = number.len() == NUMBER_DIGITS && number.bytes().all(|it| it.is_ascii_digit());
        (is_id(id) && is_number).then_some(Self::Part { id })
    }

    /// Returns whether a request for the keys under `prefix` omits `key`, because it does not name [`Self::ROOT`].
    #[must_use]
    pub fn is_hidden(key: &'a str, prefix: &str) -> bool {
        !prefix.starts_with(Self::ROOT) && Self::parse(key).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::UploadKey;

    #[test]
    fn only_the_exact_forms_are_internal() {
        let id = "0123456789abcdef0123456789abcdef";
        let (record, part) = (format!(".s3/uploads/b/x\u{1}{id}"), format!(".s3/parts/{id}/00001"));
        assert_eq!(UploadKey::parse(&record), Some(UploadKey::Record { object: "b/x", id }));
        assert_eq!(UploadKey::parse(&part), Some(UploadKey::Part { id }));
        assert!(UploadKey::is_hidden(&part, ".s3") && !UploadKey::is_hidden(&part, ".s3/"));
        for key in [".s3/x", ".s3/uploads/b/x", ".s3/parts/a/00001", &format!("{part}.txt"), &format!("a/{part}")] {
            assert_eq!(UploadKey::parse(key), None, "{key}");
        }
    }
}
