//! Feeds arbitrary bytes to the gateway's own parsers.

use base64_simd::STANDARD;
use bytes::Bytes;
use chrono::DateTime;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Request};
use http_body::Frame;

use crate::forms::multipart::{Fields, Form};
use crate::forms::policy::Policy;
use crate::model::tags::Tags;
use crate::model::xml;
use crate::request::{Encoding, Head, Signature};
use crate::store::Frames;

/// Panics if a parser panics, or if its result depends on the pieces in which the input arrives.
pub fn fuzz_request(input: &[u8]) {
    assert_eq!(read_form(input, 1), read_form(input, usize::MAX));
    assert_eq!(read_chunks(input, 1), read_chunks(input, usize::MAX));
    let tags = Tags::decode(input);
    assert_eq!(Tags::decode(&tags.encode()), tags);
    if let Ok(normalized) = xml::normalize(input) {
        assert!(normalized.len() <= xml::memory_to_parse(input));
    }
    if let Ok(policy) = Policy::parse(&STANDARD.encode_to_string(input)) {
        drop(policy.check(&Fields::new(), DateTime::UNIX_EPOCH));
    }
    assert!(verify_head(&String::from_utf8_lossy(input)).is_none(), "a guessed signature was accepted");
}

/// Verifies a request that consists of a URL and header lines.
fn verify_head(text: &str) -> Option<Encoding> {
    let (uri, headers) = text.split_once('\n').unwrap_or((text, ""));
    let headers = headers.lines().filter_map(|line| line.split_once(':'));
    let request = headers.fold(Request::get(uri), |request, (name, value)| request.header(name, value));
    let head = Head::new(request.body(()).ok()?.into_parts().0, &["localhost".to_owned()]).ok()?;
    Signature::of(&head, DateTime::UNIX_EPOCH).ok()??.verify(&"secret".into()).ok()
}

fn read_form(input: &[u8], piece_bytes: usize) -> Option<(Fields, String, Vec<u8>)> {
    let form = Form::read("multipart/form-data; boundary=b", split(input, piece_bytes)).now_or_never()?.ok()?;
    Some((form.fields, form.file_name, join(form.file)?))
}

fn read_chunks(input: &[u8], piece_bytes: usize) -> Option<Vec<u8>> {
    let mut headers = HeaderMap::new();
    headers.insert("x-amz-decoded-content-length", 0.into());
    join(Encoding::unsigned_chunks().decode(split(input, piece_bytes), &mut headers).ok()?)
}

fn split(input: &[u8], piece_bytes: usize) -> Frames {
    let pieces: Vec<_> = input.chunks(piece_bytes).map(Bytes::copy_from_slice).collect();
    stream::iter(pieces).map(|piece| Ok(Frame::data(piece))).boxed()
}

fn join(frames: Frames) -> Option<Vec<u8>> {
    frames.map_ok(|frame| frame.into_data().unwrap_or_default().to_vec()).try_concat().now_or_never()?.ok()
}

#[cfg(test)]
mod tests {
    use super::{Fields, fuzz_request, read_form};

    const FORM: &str = "--b\r\nContent-Disposition: form-data; name=Key\r\n\r\nk\r\n\
        --b\r\ncontent-disposition: form-data; filename=\"C:\\d\\a; name=\\\"x\"; name=\"file\"\r\n\r\n\r\n--data\r\r\n\
        --b\r\nContent-Disposition: form-data; name=\"submit\"\r\n\r\n\r\n--b--";

    #[test]
    fn only_a_complete_form_with_one_file_is_read() {
        let expected = (Fields::from([("key".into(), "k".into())]), "a; name=\"x".into(), b"\r\n--data\r".to_vec());
        for length in 1..FORM.len() {
            assert_eq!(read_form(FORM.as_bytes(), length).as_ref(), Some(&expected));
            assert_eq!(read_form(&FORM.as_bytes()[..length], 7), None);
        }
        for (from, to) in [("submit", "file"), ("--data", "--b--"), ("--data", "--bc"), ("Key", &"k".repeat(21_000))] {
            assert_eq!(read_form(FORM.replace(from, to).as_bytes(), 100), None, "{to}");
        }
    }

    #[test]
    fn damaged_inputs_cause_no_panic() {
        for seed in [
            FORM,
            "2\r\nab\r\n0\r\nname:value\r\n\r\n",
            "<a>&#60;<![CDATA[&]]></a>",
            r#"{"expiration":"2030-01-01T00:00:00Z","conditions":[{"a":1},["content-length-range",0,"1"]]}"#,
            "/abc/k?AWSAccessKeyId=a&Expires=1&Signature=AAAA&acl\nx-amz-acl:a",
            "/abc\nx-amz-date:19700101T000000Z\nx-amz-content-sha256:0\n\
             authorization:AWS4-HMAC-SHA256 Credential=a/19700101/r/s3/aws4_request,SignedHeaders=a;,Signature=00",
        ] {
            for index in 0..seed.len() {
                for replacement in ["", "\n", "\"", "/", "\u{e9}"] {
                    fuzz_request([&seed[..index], replacement, &seed[index + 1..]].concat().as_bytes());
                }
            }
        }
    }
}
