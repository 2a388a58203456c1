//! Removes private keys from text that may quote user input: parser errors, file names, collected logs.

const HIDDEN: &str = "<hidden>";
/// Start and end markers of text that is always secret. Release 7cf1506 logged unparsable keys as lists of bytes.
const SECRET_SPANS: [(&str, &str); 2] = [("PRIVATE KEY-----", "-----END"), ("illegal section start: [", "]")];
/// Longest span that is hidden; more than any private key needs. An end mark further away belongs to other text.
const SPAN_LIMIT_BYTES: usize = 8 << 10;
/// Shortest run of base64 that is hidden outside such marks: half a line of PEM.
const RUN_MINIMUM: usize = 32;
/// Random base64 is 40 % upper case and 40 % lower case. A run is hidden if each case makes up at least `1 /
/// CASE_PARTS` of it, which excludes paths and hexadecimal ids.
const CASE_PARTS: usize = 8;

/// Returns `text` with private keys, and base64 that could be part of one, replaced by `<hidden>`.
#[must_use]
pub fn redact(text: &str) -> String {
    let text = SECRET_SPANS.iter().fold(text.to_owned(), |text, (start, end)| hide_spans(&text, start, end));
    let mut redacted = String::with_capacity(text.len());
    for piece in text.split_inclusive(|character| !is_base64(character)) {
        let run = piece.trim_end_matches(|character| !is_base64(character));
        redacted.push_str(if looks_random(run) { HIDDEN } else { run });
        redacted.push_str(&piece[run.len()..]);
    }
    redacted
}

/// Returns whether `text` seems to contain credentials, whole or in part.
pub(super) fn looks_like_credentials(text: &str) -> bool {
    text.contains("-----BEGIN") || redact(text) != text
}

fn hide_spans(text: &str, start: &str, end: &str) -> String {
    let (mut redacted, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((before, after)) = rest.split_once(start) {
        redacted.extend([before, start]);
        rest = after;
        // The END line of a key contains the start mark too.
        if before.ends_with("END ") {
            continue;
        }
        if let Some(length) = after[..after.floor_char_boundary(SPAN_LIMIT_BYTES)].find(end) {
            redacted.push_str(HIDDEN);
            rest = &after[length..];
        }
    }
    redacted + rest
}

fn looks_random(run: &str) -> bool {
    let is_frequent = |kind: fn(&u8) -> bool| run.bytes().filter(kind).count() * CASE_PARTS >= run.len();
    run.len() >= RUN_MINIMUM && is_frequent(u8::is_ascii_uppercase) && is_frequent(u8::is_ascii_lowercase)
}

fn is_base64(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '+' | '/' | '=')
}

#[cfg(test)]
mod tests {
    use super::redact;
    use crate::security::Authority;

    #[test]
    fn private_key_is_hidden_with_or_without_its_marks() {
        let text = Authority::create().unwrap().to_pem();
        let key = &text[text.find("-----BEGIN PRIVATE").unwrap()..];
        for end in ["\n", " ", "\\n", ""] {
            let expected = format!("a -----BEGIN PRIVATE KEY-----<hidden>-----END PRIVATE KEY-----{end} b");
            assert_eq!(redact(&format!("a {} b", key.replace('\n', end))), expected);
        }
        assert_eq!(redact(&format!("2 | {}\n", key.lines().nth(1).unwrap())), "2 | <hidden>\n");
        assert_eq!(redact("illegal section start: [45, 77] at"), "illegal section start: [<hidden>] at");
    }

    #[test]
    fn paths_and_ids_are_kept() {
        let text = "/srv/Alice/Projects/cluster1/credentials/production/gr\u{fc}n.pem \
                    9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";
        assert_eq!(redact(text), text);
    }
}
