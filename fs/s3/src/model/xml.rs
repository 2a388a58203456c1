//! XML documents.

use memchr::{memchr_iter, memchr2_iter, memmem};
use quick_xml::events::{BytesText, Event};
use quick_xml::{Reader, Writer};
use s3s::xml::{Deserialize, Deserializer, Serialize, Serializer};
use s3s::{S3Error, S3Result, s3_error};

/// Upper estimate of the memory for one parsed element. The worst case is an empty `Part` in a growing list.
const ELEMENT_BYTES: usize = 320;

/// Returns the memory for the normalized document and for the value that is parsed from it.
pub(crate) fn memory_to_parse(document: &[u8]) -> usize {
    let elements = memchr_iter(b'<', document).count() - memmem::find_iter(document, "</").count();
    let escapes = memchr2_iter(b'<', b'&', document).count();
    2 * document.len() + escapes * "amp;".len() + elements * ELEMENT_BYTES
}

/// Rewrites CDATA sections and character references as text. `s3s` would drop the former, and refuse most of the
/// latter above U+FFFF.
pub(crate) fn normalize(document: &[u8]) -> S3Result<Vec<u8>> {
    let (mut reader, mut writer) = (Reader::from_reader(document), Writer::new(Vec::with_capacity(document.len())));
    let mut allows = text_rule(b"");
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
        match &event {
            Event::Start(element) => allows = text_rule(element.name().as_ref()),
            Event::End(_) => allows = text_rule(b""),
            Event::Text(_) | Event::GeneralRef(_) if !event.iter().all(allows) => {
                return Err(malformed("a filter may contain only elements, and a number only digits"));
            }
            _ => {}
        }
        writer.write_event(event).map_err(S3Error::internal_error)?;
    }
}

/// Returns a test for the bytes of an element's text. `s3s` would read the filter `logs/` as one for all objects, and
/// `1,000` days as one day.
fn text_rule(element: &[u8]) -> fn(&u8) -> bool {
    match element {
        b"Filter" | b"And" => u8::is_ascii_whitespace,
        b"Days" | b"DaysAfterInitiation" | b"ObjectSizeGreaterThan" | b"ObjectSizeLessThan" => {
            |byte| byte.is_ascii_digit() || *byte == b'-'
        }
        _ => |_| true,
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
    fn no_text_of_a_lifecycle_rule_is_dropped() {
        assert!(normalize(b"<Filter> <Prefix>logs/</Prefix> </Filter> <Days>1000</Days> ").is_ok());
        assert!(normalize(b"<Filter>logs/</Filter>").is_err() && normalize(b"<Days>1,000</Days>").is_err());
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
