//! A small blocking S3 client for the soak test and the benchmark, over plain HTTP with path-style addresses.
//!
//! Unlike an SDK it never repeats a request, so that the caller sees every failure and knows whether it may have had an
//! effect.

mod connection;
mod endpoint;
mod operations;
mod request;
mod response;
mod signature;
mod versions;

use std::io;

use connection::Connection;
pub use endpoint::S3Endpoint;
pub use operations::{Condition, ObjectPart, Upload};
use request::Request;
use response::Response;
use signature::Signer;
pub use versions::{ListedVersion, Reply};

/// The reason why a request did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    /// No connection could be opened, so the request had no effect.
    #[error("cannot connect: {0}")]
    NotSent(io::Error),
    /// The connection broke or timed out. The request may have taken effect.
    #[error("the connection broke: {0}")]
    Broken(io::Error),
    /// The server responded with an error.
    #[error("status {status}: {code}: {message}")]
    Status {
        /// The HTTP status. For an error document in a response with status 200, it is derived from the code.
        status: u16,
        /// The S3 error code, such as `NoSuchKey`. The response to a `HEAD` request has none.
        code: String,
        /// The server's explanation.
        message: String,
    },
    /// The response violates HTTP or the S3 protocol. The request may have taken effect.
    #[error("invalid response: {0}")]
    InvalidResponse(String),
}

/// Whether the signature covers the request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PayloadSigning {
    /// Client and server compute the body's SHA-256.
    Signed,
    /// The client sends `UNSIGNED-PAYLOAD`.
    Unsigned,
}

/// A client with one keep-alive connection, which it opens when needed.
///
/// Objects are named by their path, `bucket/key`.
#[derive(Debug)]
pub struct S3Client {
    signer: Signer,
    connection: Option<Connection>,
}

impl S3Client {
    /// Creates a client without connecting.
    pub fn new(endpoint: S3Endpoint, signing: PayloadSigning) -> Self {
        Self { signer: Signer::new(endpoint, signing), connection: None }
    }

    /// Sends a request whose response is empty or an XML document. Fails unless the response reports success.
    fn send(&mut self, request: &Request) -> Result<(Response, String), S3Error> {
        let mut body = Vec::new();
        let response = self.send_streaming(request, &mut |piece| body.extend_from_slice(piece))?;
        let document = String::from_utf8_lossy(&body).into_owned();
        // A copy or a completion can fail after its status was sent.
        if document.contains("<Error>") {
            return Err(response::late_error(&document));
        }
        Ok((response, document))
    }

    /// Sends a request, and passes the body of a successful response to `receive` piece by piece.
    fn send_streaming(&mut self, request: &Request, receive: &mut dyn FnMut(&[u8])) -> Result<Response, S3Error> {
        let mut connection = match self.connection.take().filter(Connection::is_idle) {
            Some(connection) => connection,
            None => Connection::open(self.signer.address()).map_err(S3Error::NotSent)?,
        };
        let sent = connection.send(&self.signer.head(request), request.body);
        // A server may refuse a request and close the connection without reading the body.
        let response = connection.read_head()?;
        let has_body = request.method != "HEAD" && response.status != 204;
        let is_success = (200..300).contains(&response.status);
        let mut document = Vec::new();
        if has_body {
            let mut collect = |piece: &[u8]| document.extend_from_slice(piece);
            connection.read_body(&response, if is_success { receive } else { &mut collect })?;
        }
        let may_close = response.header("connection") == Some("close") || !(is_success || request.body.is_empty());
        self.connection = (sent.is_ok() && !may_close).then_some(connection);
        if !is_success {
            return Err(response::error(response.status, &String::from_utf8_lossy(&document)));
        }
        sent.map_err(S3Error::Broken)?;
        Ok(response)
    }
}

#[cfg(test)]
mod tests;
