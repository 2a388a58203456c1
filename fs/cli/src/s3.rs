//! `cairn s3`: the daemon around the S3 operations of `cairn_s3`.

#[cfg(feature = "s3")]
mod client_socket;
#[cfg(feature = "s3")]
mod config;
#[cfg(feature = "s3")]
mod connection;
#[cfg(feature = "s3")]
mod daemon;
#[cfg(feature = "s3")]
mod error;
#[cfg(feature = "s3")]
mod listener;
#[cfg(feature = "s3")]
mod metrics;
#[cfg(feature = "s3")]
mod tls;

use std::path::PathBuf;

use cairn_proto::values;
use clap::Args;

use crate::output::{ExitStatus, Failure};
use crate::service::LogArguments;
#[cfg(feature = "s3")]
pub(crate) use {config::GatewayConfig, error::GatewayError};

/// The region that a gateway reports unless another is configured. S3 clients assume it by default.
pub(crate) const DEFAULT_REGION: &str = "us-east-1";

/// Arguments of `cairn s3`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn s3 --config /etc/cairn/s3-1.toml\n  \
    cairn s3 --config s3.toml --http 127.0.0.1:9001 --log debug")]
pub(crate) struct S3Arguments {
    /// Configuration file; `cairn config reference s3` lists its settings
    #[arg(long, value_name = "FILE")]
    config: PathBuf,

    /// Allow listening on a non-loopback address without HTTPS
    #[arg(long)]
    insecure: bool,

    /// Address for metrics and health checks; overrides the configuration file
    #[arg(long, value_name = "HOST:PORT", value_parser = values::listen_address)]
    http: Option<String>,

    /// Allow the unencrypted server for metrics and health checks to listen on a non-loopback address
    #[arg(long)]
    public_http: bool,

    #[command(flatten)]
    log: LogArguments,
}

impl S3Arguments {
    pub(crate) fn subject(&self) -> String {
        format!("s3 {}", self.config.display())
    }

    #[cfg(feature = "s3")]
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        use crate::service::{StopSignals, prepare_process};

        prepare_process()?;
        let mut config = GatewayConfig::load(&self.config)?;
        config.insecure |= self.insecure;
        config.public_http |= self.public_http;
        config.http = self.http.or(config.http);
        self.log.install()?;
        Box::pin(daemon::run(&config, StopSignals::listen()?.first())).await?;
        Ok(ExitStatus::Done)
    }

    #[cfg(not(feature = "s3"))]
    #[expect(clippy::unused_async, reason = "the signature is the same in every build")]
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        Err(Failure::BuiltWithoutS3)
    }
}
