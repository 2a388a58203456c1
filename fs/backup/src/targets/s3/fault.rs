//! The failures of requests, with their causes and next steps.

use std::error::Error;
use std::iter::successors;

use crate::targets::store::FULL_ADVICE;

/// Maximum number of characters of the target's own text in a message.
const MAX_QUOTED_CHARACTERS: usize = 300;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("the target does not respond: {0}")]
    Network(String),
    #[error("the target's response ends early: {0}")]
    Truncated(String),
    /// The target works, but keeps failing to send one object.
    #[error("{0}")]
    Unreadable(String),
    #[error("the target's certificate is not trusted: {0}")]
    Certificate(String),
    #[error("the target responded with {status} {code}: {message}")]
    Refused { status: u16, code: String, message: String },
    #[error("the target's listing may be incomplete: {0}")]
    Incomplete(&'static str),
    #[error("the response is larger than any object of a backup")]
    TooLarge,
    #[error("the request failed: {0}")]
    Other(String),
}

impl Fault {
    pub(super) fn of_response(status: http::StatusCode, body: &[u8]) -> Self {
        let body = String::from_utf8_lossy(body);
        let element = |name: &str| Some(quote(&unescape(body.split_once(&format!("<{name}>"))?.1.split('<').next()?)));
        Self::Refused {
            status: status.as_u16(),
            code: element("Code").unwrap_or_else(|| status.canonical_reason().unwrap_or_default().to_owned()),
            message: element("Message").unwrap_or_else(|| "no S3 error is in the response".to_owned()),
        }
    }

    pub(super) fn of_connection(error: &reqwest::Error) -> Self {
        let cause = quote(&causes(error).last().map_or_default(ToString::to_string));
        if cause.contains("certificate") { Self::Certificate(cause) } else { Self::Network(cause) }
    }

    /// Returns the fault of a connection that ends within the body of a response.
    pub(super) fn of_body(error: &reqwest::Error) -> Self {
        match Self::of_connection(error) {
            Self::Network(cause) => Self::Truncated(cause),
            other => other,
        }
    }

    /// Returns true if a store can fail like this for a rotten object. MinIO, for example, ends the response at the
    /// first block that it cannot decode.
    pub(super) fn may_be_rot(&self) -> bool {
        match self {
            Self::Refused { status, code, .. } => matches!(status, 500 | 503) && code != "SlowDown",
            other => matches!(other, Self::Truncated(_)),
        }
    }

    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Refused { status, code, .. } => {
                // Cloudflare responds with 520 to 524 if it cannot reach the store.
                let has_status = matches!(status, 408 | 429 | 500 | 502..=504 | 520..=524);
                !self.is_full()
                    && (has_status || ["RequestTimeout", "OperationAborted", "IncompleteBody"].contains(&&**code))
            }
            other => matches!(other, Self::Network(_) | Self::Truncated(_)),
        }
    }

    /// Returns true if the object does not exist, or is not what a backup has stored.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Refused { status, code, .. } => matches!((status, &**code), (404, "NoSuchKey") | (416, _)),
            other => *other == Self::TooLarge,
        }
    }

    pub(crate) fn is_archived(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if code == "InvalidObjectState")
    }

    /// Returns true if the store may lack an optional part of S3 that the request has used. Stores disagree about the
    /// code for that.
    pub(super) fn may_lack_feature(&self) -> bool {
        let Self::Refused { status, code, .. } = self else { return false };
        let is_corruption = code.contains("Digest") || code.contains("Mismatch");
        matches!(status, 400 | 404 | 405 | 501) && !is_corruption && !self.is_temporary() && !self.is_full()
    }

    pub(super) fn is_full(&self) -> bool {
        let Self::Refused { status, code, message } = self else { return false };
        // MinIO responds with 500 if its file system fills up during an upload.
        *status == 507
            || message.contains("no space left")
            || ["Quota", "StorageFull", "InsufficientStorage"].iter().any(|word| code.contains(word))
    }

    fn is_denied(&self) -> bool {
        match self {
            Self::Refused { code, .. } => code == "AccessDenied",
            // The response to a deletion of several objects has the status 200, and an error for each.
            Self::Other(text) => text.contains("(code: AccessDenied)"),
            _ => false,
        }
    }

    pub(crate) fn next_step(&self) -> &'static str {
        match self {
            _ if self.is_full() => FULL_ADVICE,
            Self::Network(_) | Self::Truncated(_) => {
                "check the endpoint and the network, then repeat the command, which resumes"
            }
            Self::Incomplete(_) => "use a store or proxy that implements ListObjectsV2 correctly",
            Self::Certificate(_) => "check the endpoint's name, or name the certificate of its authority in ca_file",
            _ if self.is_temporary() => "check the target's log and free space, then repeat the command, which resumes",
            Self::Refused { code, .. } if code == "NoSuchBucket" => "check the URL, or create the bucket",
            Self::Refused { code, .. } if code == "RequestTimeTooSkewed" => "set the clocks of both sides",
            _ if self.is_denied() => {
                "the access key needs the rights to list, read and write, and only for pruning to delete"
            }
            Self::Refused { status: 401 | 403, .. } => {
                "check access_key_id, secret_access_key, region and addressing_style"
            }
            _ => "check endpoint, region and addressing_style, and the rights of the access key",
        }
    }
}

impl From<object_store::Error> for Fault {
    fn from(error: object_store::Error) -> Self {
        let own = causes(&error).find_map(|cause| cause.downcast_ref::<Self>().cloned());
        own.unwrap_or_else(|| Self::Other(quote(&error.to_string())))
    }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |error| (*error).source())
}

fn unescape(xml: &str) -> String {
    let entities = [("&quot;", "\""), ("&#34;", "\""), ("&apos;", "'"), ("&#39;", "'"), ("&amp;", "&")];
    entities.into_iter().fold(xml.to_owned(), |text, (entity, character)| text.replace(entity, character))
}

fn quote(text: &str) -> String {
    let printable = |letter: char| if letter.is_ascii_graphic() { letter } else { ' ' };
    text.chars().take(MAX_QUOTED_CHARACTERS).map(printable).collect::<String>().trim_end_matches(['.', ' ']).to_owned()
}

#[test]
fn responses_are_classified_by_status_and_code() {
    let fault = |status, code: &str| {
        let body = format!("<Error><Code>{code}</Code><Message>a\x1b[2J&quot;b.</Message></Error>");
        Fault::of_response(http::StatusCode::from_u16(status).unwrap(), body.as_bytes())
    };
    assert_eq!(fault(503, "SlowDown").to_string(), "the target responded with 503 SlowDown: a [2J\"b");
    assert!(fault(503, "SlowDown").is_temporary() && !fault(501, "NotImplemented").is_temporary());
    assert!(fault(404, "NoSuchKey").is_damage() && !fault(404, "NoSuchBucket").is_damage());
    let no_space = Fault::of_response(http::StatusCode::INTERNAL_SERVER_ERROR, b"<Message>no space left on device<");
    for full in
        [no_space, fault(507, "XMinioStorageFull"), fault(403, "QuotaExceeded"), fault(503, "InsufficientStorage")]
    {
        assert!(!full.is_temporary() && full.next_step().starts_with("add space"));
    }
}
