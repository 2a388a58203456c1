//! Removes secrets from messages that may quote a setting or an argument.

use cairn_proto::security::redact;

const HIDDEN: &str = "<hidden>";
/// Length of the shortest hexadecimal secret, that of `openssl rand -hex 20`. Ids are shorter.
const MIN_HEX_DIGITS: usize = 40;

/// Returns `text` without private keys, keys in hexadecimal or base64, and the credentials in URLs.
#[doc(hidden)]
pub fn hide_secrets(text: &str) -> String {
    let is_boundary = |letter: char| letter.is_whitespace() || matches!(letter, '"' | '`');
    hide_hex(&redact(&text.split_inclusive(is_boundary).map(hide_user).collect::<String>()))
}

/// Hides `USER:PASSWORD` or a token before the host of a URL or an address.
fn hide_user(word: &str) -> String {
    let Some((before, host)) = word.rsplit_once('@') else { return word.to_owned() };
    match before.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://{HIDDEN}@{host}"),
        None if before.contains(':') && !before.starts_with('/') => format!("{HIDDEN}@{host}"),
        None => word.to_owned(),
    }
}

/// Keeps a run that names a directory, as the volumes of containers do.
fn hide_hex(text: &str) -> String {
    let is_other = |letter: char| !letter.is_ascii_hexdigit();
    let hide = |piece: &str| match piece.split_at(piece.trim_end_matches(is_other).len()) {
        (run, end) if run.len() >= MIN_HEX_DIGITS && end != "/" => format!("{HIDDEN}{end}"),
        _ => piece.to_owned(),
    };
    text.split_inclusive(is_other).map(hide).collect()
}

#[test]
fn keys_and_credentials_are_hidden_but_paths_and_ids_are_not() {
    let key = "0f".repeat(32);
    assert_eq!(hide_secrets(&format!("cannot read /etc/{key}: no")), "cannot read /etc/<hidden>: no");
    assert_eq!(hide_secrets("\"http://me:p@ss@a:1\" or me:pass@a:1"), "\"http://<hidden>@a:1\" or <hidden>@a:1");
    let kept = format!("/volumes/{key}/é cairn-node@1: --at @17 0198c2f1-7a3e-7c55-9d0e-5b1f3a7c9e21");
    assert_eq!(hide_secrets(&kept), kept);
}
