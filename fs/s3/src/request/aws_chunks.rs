//! Decodes an aws-chunked body. Data is passed on before its signature is verified, so chunks may have any size.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use ring::digest::{Context, SHA256};
use s3s::{S3Error, S3Result, s3_error};

use super::signing_key::{SignatureChain, hex, sha256};

/// Maximum length of the line that starts a chunk, and of all trailers.
const TEXT_LIMIT_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Header,
    /// Expects this many further bytes of a chunk.
    Data(usize),
    LineEnd,
    Trailers,
}

pub(super) struct ChunkDecoder {
    state: State,
    /// The incomplete line, or the trailers.
    text: Vec<u8>,
    /// `None` if the chunks are not signed.
    chain: Option<SignatureChain>,
    /// The claimed signature and the hash of the current chunk.
    signature: String,
    hash: Context,
}

impl ChunkDecoder {
    pub(super) fn new(chain: Option<SignatureChain>) -> Self {
        Self { state: State::Header, text: Vec::new(), chain, signature: String::new(), hash: Context::new(&SHA256) }
    }

    /// Consumes `input` up to the end of the next data, and returns that data.
    pub(super) fn decode(&mut self, input: &mut Bytes) -> S3Result<Bytes> {
        while !input.is_empty() {
            if let State::Data(rest) = self.state {
                let data = input.split_to(rest.min(input.len()));
                if self.chain.is_some() {
                    self.hash.update(&data);
                }
                self.state = if data.len() < rest { State::Data(rest - data.len()) } else { State::LineEnd };
                return Ok(data);
            }
            let length = memchr::memchr(b'\n', input).map_or(input.len(), |end| end + 1);
            if self.text.len() + length > TEXT_LIMIT_BYTES {
                return Err(malformed());
            }
            self.text.extend_from_slice(&input.split_to(length));
            if self.state != State::Trailers && self.text.ends_with(b"\n") {
                self.state = self.end_line()?;
            }
        }
        Ok(Bytes::new())
    }

    fn end_line(&mut self) -> S3Result<State> {
        let line = String::from_utf8(std::mem::take(&mut self.text)).map_err(|_| malformed())?;
        let line = line.strip_suffix("\r\n").ok_or_else(malformed)?;
        if self.state == State::LineEnd {
            return if line.is_empty() { self.verify_chunk().map(|()| State::Header) } else { Err(malformed()) };
        }
        let (size, signature) = line.split_once(";chunk-signature=").unwrap_or((line, ""));
        signature.clone_into(&mut self.signature);
        match usize::from_str_radix(size, 16).map_err(|_| malformed())? {
            0 => self.verify_chunk().map(|()| State::Trailers),
            size => Ok(State::Data(size)),
        }
    }

    fn verify_chunk(&mut self) -> S3Result {
        let Some(chain) = &mut self.chain else { return Ok(()) };
        let hash = std::mem::replace(&mut self.hash, Context::new(&SHA256)).finish();
        chain.verify("PAYLOAD", &format!("{}\n{}", sha256(b""), hex(hash)), &self.signature)
    }

    /// Returns the trailers. Fails unless the body had its final, empty chunk.
    pub(super) fn finish(self) -> S3Result<HeaderMap> {
        let text = std::str::from_utf8(&self.text).ok().filter(|_| self.state == State::Trailers);
        let (mut trailers, mut signed_lines, mut signature) = (HeaderMap::new(), Vec::new(), "");
        for line in text.ok_or_else(malformed)?.lines().filter(|line| !line.is_empty()) {
            let (name, value) = line.split_once(':').ok_or_else(malformed)?;
            let (name, value) = (HeaderName::try_from(name).map_err(|_| malformed())?, value.trim());
            if name == "x-amz-trailer-signature" {
                signature = value;
            } else {
                signed_lines.push(format!("{name}:{value}\n"));
                trailers.append(name, HeaderValue::try_from(value).map_err(|_| malformed())?);
            }
        }
        if let Some(mut chain) = self.chain.filter(|_| !trailers.is_empty()) {
            signed_lines.sort_unstable();
            chain.verify("TRAILER", &sha256(signed_lines.concat().as_bytes()), signature)?;
        }
        Ok(trailers)
    }
}

fn malformed() -> S3Error {
    s3_error!(IncompleteBody, "the aws-chunked body is incomplete or malformed")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{ChunkDecoder, SignatureChain};
    use crate::request::{Credential, SigningKey};

    fn decode(body: &str, piece_bytes: usize, chain: Option<SignatureChain>) -> Option<(String, usize)> {
        let (mut decoder, mut output) = (ChunkDecoder::new(chain), Vec::new());
        for mut piece in body.as_bytes().chunks(piece_bytes).map(Bytes::copy_from_slice) {
            while !piece.is_empty() {
                output.extend(decoder.decode(&mut piece).ok()?);
            }
        }
        Some((String::from_utf8(output).unwrap(), decoder.finish().ok()?.len()))
    }

    #[test]
    fn chunks_are_decoded_however_they_arrive() {
        let body = "3\r\n\r\n1\r\n2\r\nab\r\n0\r\nname:value\n\r\n\r\n";
        for piece_bytes in 1..=body.len() {
            assert_eq!(decode(body, piece_bytes, None), Some(("\r\n1ab".to_owned(), 1)));
        }
    }

    #[test]
    fn truncated_and_malformed_chunks_are_refused() {
        for body in ["ffffff\r\n", "1\r\na\r\n", "1\r\nab\r\n0\r\n", "x\r\n", &("0".repeat(20_000) + "\r\n")] {
            assert_eq!(decode(body, 7, None), None, "{body:?}");
        }
    }

    /// The signatures are the example in Amazon's description of trailing headers.
    #[test]
    fn chunks_and_trailers_must_match_their_signatures() {
        let is_valid = |body: &str| {
            let scope = "20130524/us-east-1/s3/aws4_request";
            let secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into();
            let chain = SignatureChain {
                key: SigningKey::new(Credential { id: "", scope: Some(scope) }, &secret),
                context: format!("20130524T000000Z\n{scope}"),
                previous: "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e".to_owned(),
            };
            decode(body, 1000, Some(chain)).is_some()
        };
        let lines = [
            "10000;chunk-signature=b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
            &"a".repeat(0x10000),
            "400;chunk-signature=1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
            &"a".repeat(0x400),
            "0;chunk-signature=2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
            "x-amz-checksum-crc32c:sOO8/Q==",
            "x-amz-trailer-signature:d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435",
        ];
        let body = lines.join("\r\n");
        assert!(is_valid(&body));
        for (from, to) in [("aaaa", "aaab"), ("sOO8", "sOO9"), (lines[4], "0"), (lines[6], "")] {
            assert!(!is_valid(&body.replacen(from, to, 1)), "{from}");
        }
    }
}
