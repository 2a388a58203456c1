//! One entry of the setting `webhooks`. Its secrets are in files of their own, because debug bundles include the
//! configuration. No error quotes a URL or a token.

use std::path::{Path, PathBuf};

use cairn_http::CaFile;
use cairn_proto::records::check_queue_name;
use cairn_proto::text::{self, TextError};
use http::HeaderValue;
use reqwest::Url;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::webhooks::Webhook;

/// Maximum size of a file with a URL or a token.
const SECRET_FILE_LIMIT_BYTES: u64 = 8 << 10;

/// A receiver of S3 event notifications.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DeclaredWebhook {
    pub(super) name: String,
    url: Option<String>,
    url_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

impl DeclaredWebhook {
    pub(super) fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.url_file, &mut self.token_file, &mut self.ca_file].into_iter().flatten()
    }

    /// Validates the declaration without opening its files.
    pub(super) fn check(&self) -> Result<(), String> {
        // A name that is not valid may be a misplaced URL.
        check_queue_name(&self.name).map_err(|why| format!("the name of a webhook is not valid: {why}"))?;
        let checked = match (&self.url, &self.url_file) {
            (Some(url), None) => self.parse_url(url).and_then(|url| {
                if has_credentials(&url) || url.query().is_some() {
                    return Err(
                        "url has credentials or a query, which may be secret; move it to a file, and set url_file",
                    );
                }
                Ok(())
            }),
            (None, Some(_)) => Ok(()),
            _ => Err("set either url or url_file"),
        };
        checked.map_err(|why| self.invalid(why))
    }

    /// Reads the files of a declaration that has passed [`Self::check`].
    pub(super) fn read(&self) -> Result<Webhook, String> {
        let read = || {
            let url = self.url_file.as_deref().map(|file| read_word("url_file", file)).transpose()?;
            let url = self.parse_url(url.as_ref().or(self.url.as_ref()).map_or("", String::as_str))?;
            let authorization = self.token_file.as_deref().map(read_authorization).transpose()?;
            let ca_file = self.ca_file.as_deref().map(read_ca_file).transpose()?;
            Webhook::new(self.name.clone(), url, authorization, ca_file.as_ref())
        };
        read().map_err(|why: String| self.invalid(&why))
    }

    fn parse_url(&self, text: &str) -> Result<Url, &'static str> {
        let url = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        match url {
            None => Err("the URL is not valid; write it like \"https://example.com/events\""),
            Some(url) if self.ca_file.is_some() && url.scheme() == "http" => {
                Err("ca_file has no effect without TLS; begin the URL with https://, or remove ca_file")
            }
            Some(url) if self.token_file.is_some() && has_credentials(&url) => {
                Err("the URL has credentials and token_file is set; remove one of them")
            }
            Some(url) => Ok(url),
        }
    }

    fn invalid(&self, why: &str) -> String {
        format!("webhook {:?}: {why}", self.name)
    }
}

fn has_credentials(url: &Url) -> bool {
    !url.username().is_empty() || url.password().is_some()
}

fn read_authorization(file: &Path) -> Result<HeaderValue, String> {
    let token = read_word("token_file", file)?;
    let mut value = HeaderValue::try_from(format!("Bearer {token}")).expect("a word is printable ASCII");
    value.set_sensitive(true);
    Ok(value)
}

fn read_ca_file(file: &Path) -> Result<CaFile, String> {
    Ok(CaFile::parse(&text::read_bytes(file, CaFile::LIMIT_BYTES).map_err(|error| unreadable("ca_file", &error))?)?)
}

fn read_word(setting: &str, file: &Path) -> Result<String, String> {
    let text = text::read(file, SECRET_FILE_LIMIT_BYTES).map_err(|error| unreadable(setting, &error))?;
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        [word] if word.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(word.to_owned()),
        [scheme, _] if scheme.eq_ignore_ascii_case("Bearer") => {
            Err(format!("{setting} begins with Bearer, which the gateway adds to a token itself; remove that word"))
        }
        _ => Err(format!("{setting} must hold one word of ASCII characters, and nothing else")),
    }
}

/// Omits the path, which may be the secret itself.
fn unreadable(setting: &str, error: &TextError) -> String {
    format!("cannot read {setting}: {error}")
}

#[test]
fn errors_name_the_cause_and_no_secret() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("token", "hush\n"),
        ("words", "hush hush"),
        ("header", "Bearer hush"),
        ("url", "http://user:hush@127.0.0.1/?hush"),
    ] {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    std::fs::write(directory.path().join("wide"), b"\xff\xfeh\0u\0s\0h\0\r\0\n\0").unwrap();
    assert_eq!(read_authorization(&directory.path().join("wide")).unwrap(), "Bearer hush");
    let read = |fields: &str| {
        let mut declared: DeclaredWebhook = toml::from_str(&format!("name = 'a'\n{fields}")).unwrap();
        declared.files().for_each(|file| *file = directory.path().join(&*file));
        declared.check().and_then(|()| declared.read())
    };
    for valid in ["url_file = 'url'", "url = 'http://127.0.0.1/'\ntoken_file = 'token'"] {
        assert!(!format!("{:?}", read(valid).unwrap()).contains("hush"));
    }
    for (fields, cause) in [
        ("", "either url or url_file"),
        ("url = 'hush:8080'", "URL is not valid"),
        ("url = 'http://127.0.0.1/?hush'", "set url_file"),
        ("url = 'http://hush@127.0.0.1/'", "set url_file"),
        ("url_file = 'token'", "URL is not valid"),
        ("url_file = 'url'\ntoken_file = 'token'", "remove one of them"),
        ("url = 'http://127.0.0.1/'\ntoken_file = 'hush'", "cannot read token_file"),
        ("url = 'http://127.0.0.1/'\ntoken_file = 'words'", "one word"),
        ("url = 'http://127.0.0.1/'\ntoken_file = 'header'", "begins with Bearer"),
        ("url = 'http://127.0.0.1/'\nca_file = 'token'", "without TLS"),
        ("url = 'https://127.0.0.1/'\nca_file = 'token'", "no valid certificate"),
    ] {
        let error = read(fields).unwrap_err();
        assert!(error.contains(cause) && !error.contains("hush"), "{fields}: {error}");
    }
}
