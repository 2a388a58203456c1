//! `cairn s3`: runs the gateway of `cairn_s3` with logging, signals and monitoring.

use std::path::PathBuf;

use cairn_proto::values;
use clap::Args;

use crate::cache_arguments::CacheArguments;
use crate::logging::LogArguments;
use crate::output::{ExitStatus, Failure};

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
    cache: CacheArguments,

    #[command(flatten)]
    log: LogArguments,
}

impl S3Arguments {
    pub(crate) fn subject(&self) -> String {
        format!("s3 {}", self.config.display())
    }

    #[cfg(feature = "s3")]
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        use crate::config_file::gateway::GatewayFile;
        use crate::monitoring::{GatewayMonitor, HttpServer};
        use crate::process::{StopSignals, notify_ready, prepare_process};
        use crate::startup_checks;

        prepare_process()?;
        let GatewayFile { mut config, declarations } = GatewayFile::load(&self.config)?;
        let declared = declarations.read().map_err(Failure::usage)?;
        config.insecure |= self.insecure;
        config.public_http |= self.public_http;
        config.http = self.http.or(config.http);
        config.cache_dir = self.cache.cache_dir.or(config.cache_dir);
        config.cache_dir_size = self.cache.cache_dir_size.unwrap_or(config.cache_dir_size);
        self.log.install()?;
        let signals = StopSignals::listen()?;
        startup_checks::gateway(&config).await?;
        let is_public = config.public_http || config.insecure;
        let http = HttpServer::start(config.http.as_deref(), is_public, config.access_key.is_some()).await?;
        let on_ready = |gateway, endpoint| {
            if let Some(http) = &http {
                http.started(GatewayMonitor { gateway, endpoint });
            }
            notify_ready();
        };
        Box::pin(cairn_s3::run_declaring(&config, declared, on_ready, signals.first())).await?;
        Ok(ExitStatus::Done)
    }

    #[cfg(not(feature = "s3"))]
    #[expect(clippy::unused_async, reason = "the signature is the same in every build")]
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        Err(Failure::BuiltWithoutS3)
    }
}

/// The systemd unit does not restart a gateway after a usage error.
#[cfg(feature = "s3")]
impl From<cairn_s3::GatewayError> for Failure {
    fn from(error: cairn_s3::GatewayError) -> Self {
        use cairn_s3::GatewayError;

        match error {
            GatewayError::Client(error) => Self::Client(error),
            GatewayError::Credentials(_) | GatewayError::NotAdministrator(_) => Self::usage(error),
            // An address or a certificate may appear after the gateway's first start.
            GatewayError::Listen { .. } | GatewayError::Tls { .. } => Self::new(ExitStatus::Failed, error),
        }
    }
}
