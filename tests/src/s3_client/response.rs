//! The head of a response, and the extraction of values from S3's XML documents.

use super::S3Error;

/// The entities that servers use in text. `&amp;` is last, so that its result is not decoded again.
const ENTITIES: [(&str, &str); 7] =
    [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#34;", "\""), ("&apos;", "'"), ("&#39;", "'"), ("&amp;", "&")];

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    /// The header lines, which are parsed only on demand.
    pub(super) lines: Vec<String>,
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let has_name = |line: &&String| {
            let line = line.as_bytes();
            line.len() > name.len()
                && line[name.len()] == b':'
                && line[..name.len()].eq_ignore_ascii_case(name.as_bytes())
        };
        self.lines.iter().find(has_name).map(|line| line[name.len() + 1..].trim_ascii())
    }

    pub(super) fn required_header(&self, name: &str) -> Result<&str, S3Error> {
        self.header(name).ok_or_else(|| S3Error::InvalidResponse(format!("the header {name} is missing")))
    }

    pub(super) fn content_length(&self) -> Result<usize, S3Error> {
        let length = self.required_header("content-length")?;
        length.parse().map_err(|_| S3Error::InvalidResponse(format!("the content length is {length}")))
    }
}

/// Returns the text of every element called `name`.
pub(super) fn elements(document: &str, name: &str) -> Vec<String> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    let texts = document.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0.to_owned()));
    texts.map(|text| ENTITIES.iter().fold(text, |text, (entity, character)| text.replace(entity, character))).collect()
}

/// Returns the text of the element `name`, and fails if there is none.
pub(super) fn element(document: &str, name: &str) -> Result<String, S3Error> {
    elements(document, name).pop().ok_or_else(|| S3Error::InvalidResponse(format!("no {name} in {document}")))
}

/// Returns the error in a response with status 200, with the status that a prompt response would have had.
pub(super) fn late_error(document: &str) -> S3Error {
    let status = match elements(document, "Code").concat().as_str() {
        "PreconditionFailed" => 412,
        "ServiceUnavailable" | "SlowDown" => 503,
        _ => 500,
    };
    error(status, document)
}

pub(super) fn error(status: u16, document: &str) -> S3Error {
    let [code, message] = ["Code", "Message"].map(|name| elements(document, name).concat());
    S3Error::Status { status, code, message }
}
