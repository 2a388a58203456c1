use std::net::SocketAddr;
use std::path::Path;
use std::{fmt, fs};

/// The address of an S3 server, with the credentials for it.
#[derive(Clone)]
pub struct S3Endpoint {
    /// The address at which the server speaks plain HTTP.
    pub address: SocketAddr,
    /// The region that signatures name.
    pub region: String,
    /// The value of `AWS_ACCESS_KEY_ID`.
    pub access_key_id: String,
    /// The value of `AWS_SECRET_ACCESS_KEY`.
    pub secret: String,
}

impl S3Endpoint {
    /// Reads a file of `export NAME=value` lines, such as the `s3.env` of `cairn dev --s3`.
    ///
    /// # Panics
    /// Panics if the file cannot be read, lacks a variable or has an endpoint other than `http://IP:PORT`.
    pub fn from_env_file(path: &Path) -> Self {
        let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()));
        let variable = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(&format!("export {name}=")));
            value.unwrap_or_else(|| panic!("{} does not set {name}", path.display())).to_owned()
        };
        let url = variable("AWS_ENDPOINT_URL");
        let address = url.strip_prefix("http://").and_then(|address| address.parse().ok());
        Self {
            address: address.unwrap_or_else(|| panic!("the endpoint {url} does not have the form http://IP:PORT")),
            region: variable("AWS_REGION"),
            access_key_id: variable("AWS_ACCESS_KEY_ID"),
            secret: variable("AWS_SECRET_ACCESS_KEY"),
        }
    }
}

impl fmt::Debug for S3Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("S3Endpoint").field("address", &self.address).finish_non_exhaustive()
    }
}
