//! The settings of the web console, and its place in a gateway. The crate `cairn-console` serves its requests.

use std::net::SocketAddr;
use std::sync::Arc;

use cairn_client::Client;
use cairn_proto::values::field;
use futures_util::future::BoxFuture;
use http::{Request, Response, Uri};
use hyper::body::Incoming;
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::config::GatewayConfig;
use super::connection::Handler;
use crate::gateway::OperationName;

/// The label of the console's requests in the gateway's metrics.
const OPERATION: &str = "Console";

/// The settings `console_listen` and `public_url`.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
pub struct ConsoleSettings {
    /// Address of the web console, as `host:port`. It speaks HTTPS if `tls_certificate` is set. Disabled by default.
    #[serde(default, deserialize_with = "socket")]
    #[schemars(with = "Option<String>")]
    pub console_listen: Option<SocketAddr>,
    /// URL at which users reach the gateway's S3 port, such as `https://s3.example.com`, for the console's share links.
    /// By default they have the console's host name and the port of `listen`.
    #[serde(default, deserialize_with = "origin")]
    pub public_url: Option<String>,
}

impl ConsoleSettings {
    /// Validates the settings of a gateway with `config`.
    pub fn check(&self, config: &GatewayConfig) -> Result<(), String> {
        let Some(address) = self.console_listen else { return Ok(()) };
        if !address.ip().is_loopback() && !config.insecure && config.tls_certificate.is_none() {
            return Err(format!(
                "console_listen = {address} is reachable from other machines and traffic is not encrypted; set \
                 tls_certificate and tls_key, listen on 127.0.0.1, or allow it with --insecure (insecure = true)"
            ));
        }
        let http = config.http.as_ref().and_then(|http| http.parse().ok());
        for (name, other) in [("listen", Some(config.listen)), ("http", http)] {
            if other.is_some_and(|other| overlap(address, other)) {
                return Err(format!("console_listen = {address} has the port of {name}; choose another port"));
            }
        }
        Ok(())
    }
}

fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let shares_host = one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified();
    shares_host && one.port() == other.port() && one.port() != 0
}

fn socket<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
    field::listen_socket(deserializer).map(Some)
}

fn origin<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let origin = parse_origin(&String::deserialize(deserializer)?);
    let why = "write the URL with http or https and without a path, such as \"https://s3.example.com\"";
    origin.map(Some).ok_or_else(|| D::Error::custom(why))
}

/// Returns `url` as a browser sends it in `Origin`: in lower case, and without the default port.
fn parse_origin(url: &str) -> Option<String> {
    let uri: Uri = url.to_ascii_lowercase().parse().ok().filter(|_| !url.contains(['@', '?', '#']))?;
    let (scheme, authority) = (uri.scheme_str()?, uri.authority()?.as_str());
    let default_port = match scheme {
        "http" => ":80",
        "https" => ":443",
        _ => return None,
    };
    (uri.path() == "/").then(|| format!("{scheme}://{}", authority.strip_suffix(default_port).unwrap_or(authority)))
}

/// Serves the requests of the console's listener.
pub trait ConsoleHandler: Send + Sync {
    fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
        remote: SocketAddr,
    ) -> BoxFuture<'static, Response<s3s::Body>>;

    /// Ends the sessions of its users, after the last request.
    fn close(&self) -> BoxFuture<'_, ()>;
}

/// The gateway in which a console runs.
#[derive(Debug)]
pub struct ConsoleHost<'a> {
    /// The gateway's own client, which is an administrator.
    pub client: &'a Client,
    pub config: &'a GatewayConfig,
    /// The port on which the gateway serves S3.
    pub s3_port: u16,
    pub public_url: Option<String>,
    /// The S3 ids of the access keys that the gateway's configuration declares.
    pub declared_ids: Vec<String>,
}

/// A console that a gateway starts if `console_listen` is set.
#[derive(Debug)]
pub struct ConsolePlan {
    pub settings: ConsoleSettings,
    pub start: fn(ConsoleHost<'_>) -> Arc<dyn ConsoleHandler>,
}

impl Handler for Arc<dyn ConsoleHandler> {
    async fn handle(&self, request: Request<Incoming>, remote: SocketAddr) -> Response<s3s::Body> {
        let mut response = ConsoleHandler::handle(Arc::clone(self), request, remote).await;
        response.extensions_mut().insert(OperationName(OPERATION));
        response
    }
}

#[cfg(test)]
mod tests {
    use super::{ConsoleSettings, parse_origin};

    #[test]
    fn public_url_becomes_an_origin() {
        assert_eq!(parse_origin("HTTPS://S3.a.test:443/").as_deref(), Some("https://s3.a.test"));
        assert_eq!(parse_origin("http://[::1]:8080").as_deref(), Some("http://[::1]:8080"));
        for url in ["", "a.test", "ftp://a.test", "https://a.test/s3", "https://u:p@a.test", "https://a.test?x"] {
            assert_eq!(parse_origin(url), None, "{url}");
        }
    }

    #[test]
    fn console_follows_the_rules_of_the_s3_port() {
        let check = |listen: &str, extra: &str| {
            let config = toml::from_str(&format!("masters = 'a:1'\n{extra}")).unwrap();
            ConsoleSettings { console_listen: listen.parse().ok(), public_url: None }.check(&config)
        };
        assert_eq!([check("127.0.0.1:9001", ""), check("0.0.0.0:9001", "insecure = true")], [Ok(()), Ok(())]);
        assert!(check("0.0.0.0:9001", "").unwrap_err().contains("not encrypted"));
        assert!(check("0.0.0.0:9000", "insecure = true").unwrap_err().contains("port of listen"));
        assert!(check("127.0.0.1:9001", "http = '127.0.0.1:9001'").unwrap_err().contains("port of http"));
    }
}
