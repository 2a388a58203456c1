//! Restores the line breaks of credentials for the PEM reader of rustls. Credentials are stored data, so every form
//! that any release has accepted must yield the same keys. The errors are fixed texts, because the input is secret.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::text::MARK;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
const LINE_CHARACTERS: usize = 64;

const TRUNCATED: &str = "a PEM section has no END line; copy the whole file again";
const DAMAGED: &str = "a PEM section is not valid base64; copy the file again";

/// The certificates and private keys of a PEM text.
#[derive(Default)]
pub(super) struct PemSections {
    pub(super) certificates: Vec<Section<CertificateDer<'static>>>,
    pub(super) keys: Vec<Section<PrivateKeyDer<'static>>>,
}

/// One decoded PEM section.
pub(super) struct Section<T> {
    pub(super) der: T,
    /// The section, re-encoded as canonical PEM.
    pub(super) pem: String,
}

impl PemSections {
    /// Parses `text`. Accepts byte order marks, indentation, quotes, CRLF, and line ends that became blanks or `\n` or
    /// were lost. Skips sections that are commented out.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.replace("\\r", "\n").replace("\\n", "\n");
        let (mut sections, mut rest) = (Self::default(), text.as_str());
        while let Some((before, after)) = rest.split_once(BEGIN) {
            rest = after;
            if !before.chars().rev().take_while(|character| !matches!(character, '\n' | '\r')).all(is_padding) {
                continue;
            }
            let (label, after) = rest.split_once(DASHES).ok_or(TRUNCATED)?;
            let (body, after) = after.split_once(&format!("-----END {label}-----")).ok_or(TRUNCATED)?;
            rest = after;
            if label == "CERTIFICATE" {
                sections.certificates.push(Section::decode(label, body)?);
            } else if matches!(label, "PRIVATE KEY" | "EC PRIVATE KEY" | "RSA PRIVATE KEY") {
                sections.keys.push(Section::decode(label, body)?);
            }
        }
        Ok(sections)
    }
}

impl<T: PemObject> Section<T> {
    fn decode(label: &str, body: &str) -> Result<Self, &'static str> {
        let body: Vec<char> = body.chars().filter(|character| !character.is_whitespace()).collect();
        if body.is_empty() {
            return Err(DAMAGED);
        }
        let lines: String = body.chunks(LINE_CHARACTERS).flat_map(|line| line.iter().chain(&['\n'])).collect();
        let pem = format!("{BEGIN}{label}-----\n{lines}-----END {label}-----\n");
        // Discard the library's error, because it quotes the input.
        let der = T::from_pem_slice(pem.as_bytes()).map_err(|_| DAMAGED)?;
        Ok(Self { der, pem })
    }
}

/// Returns whether `character` may precede a BEGIN line. A UTF-16 byte order mark decodes to replacement characters.
fn is_padding(character: char) -> bool {
    character.is_whitespace() || matches!(character, MARK | char::REPLACEMENT_CHARACTER | '"' | '\'')
}

#[cfg(test)]
mod tests {
    use super::{DAMAGED, PemSections, TRUNCATED};
    use crate::security::pem_file::read_text;
    use crate::security::{Authority, Peer};

    fn standard_form(text: &str) -> Result<String, &'static str> {
        let PemSections { certificates, keys } = PemSections::parse(text)?;
        Ok(certificates.into_iter().map(|found| found.pem).chain(keys.into_iter().map(|found| found.pem)).collect())
    }

    #[test]
    fn parse_accepts_reformatted_pem() {
        let text = Authority::create().unwrap().issue(Peer::Node).unwrap();
        let expected = standard_form(&text).unwrap();
        assert_eq!(expected.len(), text.len());
        let mut forms = vec![format!("\u{feff}{text}"), format!(" {text}"), format!("\"{text}\"")];
        forms.extend(
            ["\r\n", "\r", "\n    ", "\n\t", " \n\n", " ", "", "\\n", "\\r\\n"].map(|end| text.replace('\n', end)),
        );
        for (index, form) in forms.iter().enumerate() {
            assert_eq!(standard_form(form).as_ref(), Ok(&expected), "form {index}");
        }
    }

    #[test]
    fn stored_files_yield_the_same_keys_in_every_encoding() {
        let text = Authority::create().unwrap().issue(Peer::Node).unwrap();
        let (head, tail) = text.split_at(text.find("-----BEGIN PRIVATE").unwrap());
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        let mut forms = vec![
            [b"# Z\xfcrich\n", text.as_bytes(), b"\0\0"].concat(),
            format!("-----BEGIN EC PARAMETERS-----\n*\n-----END EC PARAMETERS-----\n{text}").into_bytes(),
            format!("'{}'", text.replace('\n', "\n\u{a0}")).into_bytes(),
            text.replace("=\n", "\n").replace("=\n", "\n").into_bytes(),
        ];
        for mark in ["", "\u{feff}"] {
            let [head, tail] = [head, tail].map(|part| format!("{mark}{part}").replace('\n', "\r\n"));
            let joined = format!("{head}{tail}");
            forms.extend([utf16(&joined, u16::to_le_bytes), utf16(&joined, u16::to_be_bytes)]);
            forms.push(joined.chars().flat_map(|next| u32::from(next).to_le_bytes()).collect());
            // PowerShell appends UTF-16 to a file in any encoding.
            forms.extend([[head.into_bytes(), utf16(&tail, u16::to_le_bytes)].concat(), joined.into_bytes()]);
        }
        let decoded = |text: &str| {
            let PemSections { certificates, keys } = PemSections::parse(text).unwrap();
            let certificates = certificates.into_iter().map(|found| found.der.to_vec());
            certificates.chain(keys.into_iter().map(|found| found.der.secret_der().to_vec())).collect::<Vec<_>>()
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        for (index, form) in forms.iter().enumerate() {
            std::fs::write(&file, form).unwrap();
            assert_eq!(decoded(&read_text(file.path()).unwrap()), decoded(&text), "form {index}");
        }
    }

    #[test]
    fn commented_out_section_is_skipped() {
        let text = Authority::create().unwrap().issue(Peer::Node).unwrap();
        let distrusted = Authority::create().unwrap().certificate().to_pem();
        for comment in
            [format!("# {distrusted}"), format!("§ {distrusted}"), format!("; {}", distrusted.replace('\n', "\n; "))]
        {
            assert_eq!(standard_form(&format!("{text}{comment}")), standard_form(&text));
        }
    }

    #[test]
    fn damage_is_reported_without_the_input() {
        let text = Authority::create().unwrap().to_pem();
        assert_eq!(standard_form(&text[..text.len() - 40]), Err(TRUNCATED));
        assert_eq!(standard_form(&text.replace("KEY-----\nM", "KEY-----\n*")), Err(DAMAGED));
    }
}
