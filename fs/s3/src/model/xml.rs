//! XML documents.

mod structure;

use memchr::{memchr_iter, memchr2_iter, memmem};
use quick_xml::events::{BytesText, Event};
use quick_xml::{Reader, Writer};
use s3s::xml::{Deserialize, Deserializer, Serialize, Serializer};
use s3s::{S3Error, S3Result, s3_error};

use structure::StructureCheck;

/// Upper estimate of the memory for one parsed element. The worst case is an empty `Part` in a growing list.
const ELEMENT_BYTES: usize = 320;

/// Returns the memory for the normalized document and for the value that is parsed from it.
pub(crate) fn memory_to_parse(document: &[u8]) -> usize {
    let elements = memchr_iter(b'<', document).count() - memmem::find_iter(document, "</").count();
    let escapes = memchr2_iter(b'<', b'&', document).count();
    2 * document.len() + escapes * "amp;".len() + elements * ELEMENT_BYTES
}

/// Rewrites CDATA sections and character references as text. `s3s` would drop the former, and refuse most of the
/// latter above U+FFFF. Fails if `s3s` would skip a part of the document.
pub(crate) fn normalize(document: &[u8]) -> S3Result<Vec<u8>> {
    let (mut reader, mut writer) = (Reader::from_reader(document), Writer::new(Vec::with_capacity(document.len())));
    let mut structure = StructureCheck::default();
    loop {
        let event = match reader.read_event().map_err(malformed)? {
            Event::Eof => return Ok(writer.into_inner()),
            Event::Comment(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => continue,
            Event::CData(section) => Event::Text(section.minimal_escape().map_err(malformed)?),
            Event::GeneralRef(reference) => match reference.resolve_char_ref().map_err(malformed)? {
                Some(character) => Event::Text(BytesText::new(&character.to_string()).into_owned()),
                None => Event::GeneralRef(reference),
            },
            other => other,
        };
        if structure.check(&event).map_err(malformed)? {
            writer.write_event(event).map_err(S3Error::internal_error)?;
        }
    }
}

pub(crate) fn decode<T: for<'xml> Deserialize<'xml>>(document: &[u8]) -> S3Result<T> {
    let document = normalize(document)?;
    let mut reader = Deserializer::new(&document);
    T::deserialize(&mut reader).and_then(|value| reader.expect_eof().map(|()| value)).map_err(malformed)
}

pub(crate) fn encode(value: &impl Serialize) -> S3Result<String> {
    let mut document = Vec::new();
    value.serialize(&mut Serializer::new(&mut document)).map_err(S3Error::internal_error)?;
    String::from_utf8(document).map_err(S3Error::internal_error)
}

fn malformed(error: impl std::fmt::Display) -> S3Error {
    s3_error!(MalformedXML, "the XML is not valid: {:.200}", error.to_string())
}

#[cfg(test)]
mod tests {
    use s3s::dto::Delete;

    use super::{decode, memory_to_parse, normalize};

    #[test]
    fn no_part_of_a_document_is_dropped() {
        for document in [
            "\u{feff}<?xml version='1.0'?>\r\n<Rule xmlns='a'> <Filter/>&#13; <Prefix>logs/</Prefix> </Rule>\n",
            "<Expiration><Days>-1000</Days></Expiration>",
            "<Grant><Grantee xmlns:xsi='a' xsi:type='Group'/></Grant>",
        ] {
            assert!(normalize(document.as_bytes()).is_ok(), "{document}");
        }
        for document in [
            "<Filter>logs/</Filter>",
            "<Filter><Prefix></Prefix>logs/</Filter>",
            "<Filter Prefix='logs/'/>",
            "<Rule>logs/<Prefix/></Rule>",
            "<Rule><Prefix/><![CDATA[logs/]]></Rule>",
            "<LifecycleConfiguration><Prefix>logs/</Prefix></LifecycleConfiguration>",
            "<Days>1,000</Days>",
            "<Days>1-30</Days>",
            "<Days>1&#45;30</Days>",
            "<Delete><VersionId>1</VersionId></Delete>",
            "<Object><Key>a</Key>.tmp</Object>",
            "<AccessControlList><Deny/></AccessControlList>",
            "<CompleteMultipartUpload><part/></CompleteMultipartUpload>",
            "<TagSet>keep=yes</TagSet>",
            "<NotificationConfiguration><QueueConfigurations/></NotificationConfiguration>",
            "<S3Key>logs/</S3Key>",
            "a<Delete/>",
            "<Delete/>a",
        ] {
            assert!(normalize(document.as_bytes()).is_err(), "{document}");
        }
    }

    #[test]
    fn every_spelling_of_a_text_is_read() {
        for (text, expected) in [
            ("a<![CDATA[&amp;</Key>]]>b", Some("a&amp;</Key>b")),
            (" &#128512;&#x1;&#13;&#38;lt;&lt; ", Some(" \u{1f600}\u{1}\r&lt;< ")),
            ("a<!-- <![CDATA[ -->b", Some("ab")),
            ("a<![CDATA[b", None),
            ("a&unknown;", None),
            ("a&#xD800;", None),
        ] {
            let list = decode::<Delete>(format!("<Delete><Object><Key>{text}</Key></Object></Delete>").as_bytes());
            assert_eq!(list.as_ref().ok().map(|list| list.objects[0].key.as_str()), expected, "{text}");
        }
    }

    #[test]
    fn the_longest_completion_fits_the_budget() {
        let part = format!("<Part>{}</Part>", "<ChecksumSHA256>0123456789</ChecksumSHA256>".repeat(7));
        assert!(memory_to_parse(part.as_bytes()) * 10_000 < 32 << 20);
    }
}
