//! The properties of objects, uploads and parts, which are stored as the extended attributes `user.s3.*`.

use bytes::Bytes;
use cairn_client::{UserAttributeChange, UserAttributeName, UserAttributes};
use cairn_proto::records::USER_ATTRIBUTES_LIMIT_BYTES;
use http::HeaderMap;
use s3s::{S3Result, s3_error};

use super::checksum::Checksum;
use super::names::UploadId;
use super::part_sizes::PartSizes;
use super::stored_headers::StoredHeaders;
use super::tags::Tags;

const PREFIX: &str = "user.s3.";
pub(crate) const HEADERS: &str = "headers";
pub(crate) const CHECKSUM: &str = "checksum";
pub(crate) const TAGS: &str = "tags";
const UPLOAD: &str = "upload";
const PART_SIZES: &str = "parts";
pub(crate) const PART_CHECKSUMS: &str = "part-checksums";
/// Maximum size of the checksums of an object's parts. They are omitted if they are larger, or if there is no room.
const PART_CHECKSUMS_LIMIT_BYTES: usize = 2048;
/// The longest stored checksum, and the most that the completion of an upload adds to the properties.
pub(crate) const CHECKSUM_BYTES: usize = 80;
pub(crate) const COMPLETION_BYTES: usize = 420;

/// Everything that is stored about an object, except its size, time and ETag.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Properties {
    pub headers: StoredHeaders,
    pub tags: Tags,
    pub checksum: Option<Checksum>,
    /// The upload that created the object, so that a repeated completion succeeds.
    pub upload: Option<UploadId>,
    pub part_sizes: PartSizes,
    /// The joined values of the checksums of the parts.
    pub part_checksums: Vec<u8>,
}

impl Properties {
    /// Reads the headers and tags of a new object. Fails unless they leave `reserved_bytes` for the other properties.
    pub(crate) fn of_request(request: &HeaderMap, reserved_bytes: usize) -> S3Result<Self> {
        let (headers, tags) = (StoredHeaders::of_request(request)?, Tags::of_request(request)?);
        let (properties, limit) =
            (Self { headers, tags, ..Self::default() }, USER_ATTRIBUTES_LIMIT_BYTES - reserved_bytes);
        if properties.encode_into(&UserAttributes::default()).is_ok_and(|stored| stored.size_bytes() <= limit) {
            return Ok(properties);
        }
        Err(s3_error!(MetadataTooLarge, "the headers and tags to store exceed {limit} bytes"))
    }

    /// Reads the properties. Treats invalid ones as absent, because users of a mount can edit them.
    pub(crate) fn decode(attributes: &UserAttributes) -> Self {
        Self {
            headers: StoredHeaders::decode(read(attributes, HEADERS)),
            tags: tags_of(attributes),
            checksum: Checksum::decode(read_text(attributes, CHECKSUM)),
            upload: UploadId::parse(read_text(attributes, UPLOAD)),
            part_sizes: PartSizes::decode(read_text(attributes, PART_SIZES)),
            part_checksums: read(attributes, PART_CHECKSUMS).to_vec(),
        }
    }

    /// Returns the checksum of each part, or none if they are not stored.
    pub(crate) fn checksums_of_parts(&self) -> Vec<Checksum> {
        self.checksum
            .as_ref()
            .and_then(|whole| whole.of_parts(&self.part_checksums, &self.part_sizes))
            .unwrap_or_default()
    }

    /// Returns `others` with these properties instead of its own.
    pub(crate) fn encode_into(&self, others: &UserAttributes) -> S3Result<UserAttributes> {
        let values = [
            (HEADERS, self.headers.encode()),
            (TAGS, self.tags.encode()),
            (CHECKSUM, self.checksum.as_ref().map_or_default(Checksum::encode).into()),
            (UPLOAD, self.upload.map_or_default(|id| id.to_string()).into()),
            (PART_SIZES, self.part_sizes.to_string().into()),
        ];
        let required = write(others.clone(), [(PART_CHECKSUMS, Vec::new())].into_iter().chain(values))?;
        if self.part_checksums.len() > PART_CHECKSUMS_LIMIT_BYTES {
            return Ok(required);
        }
        Ok(write(required.clone(), [(PART_CHECKSUMS, self.part_checksums.clone())]).unwrap_or(required))
    }
}

pub(crate) fn tags_of(attributes: &UserAttributes) -> Tags {
    Tags::decode(read(attributes, TAGS))
}

/// Returns the value of the attribute `user.s3.<name>`, which is empty if it is absent.
pub(crate) fn read<'a>(attributes: &'a UserAttributes, name: &str) -> &'a [u8] {
    attributes.get(&attribute_name(name)).map_or(&[], Bytes::as_ref)
}

/// Like [`read`], for a value that must be text.
pub(crate) fn read_text<'a>(attributes: &'a UserAttributes, name: &str) -> &'a str {
    std::str::from_utf8(read(attributes, name)).unwrap_or_default()
}

/// Sets the attributes `user.s3.<name>`, and removes those whose value is empty.
pub(crate) fn write(
    mut attributes: UserAttributes,
    values: impl IntoIterator<Item = (&'static str, Vec<u8>)>,
) -> S3Result<UserAttributes> {
    for (name, value) in values {
        let name = attribute_name(name);
        let change = match attributes.get(&name) {
            _ if !value.is_empty() => UserAttributeChange::Set(name, value.into()),
            Some(_) => UserAttributeChange::Remove(name),
            None => continue,
        };
        attributes = attributes.with_change(&change).map_err(|fault| s3_error!(MetadataTooLarge, "{fault}"))?;
    }
    Ok(attributes)
}

pub(crate) fn attribute_name(name: &str) -> UserAttributeName {
    [PREFIX, name].concat().as_bytes().try_into().expect("the names are short constants")
}
