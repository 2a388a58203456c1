//! `cairn s3`: runs the gateway of `cairn_s3` with logging, signals and monitoring.

use std::net::SocketAddr;
use std::path::PathBuf;

use cairn_proto::values;
use cairn_report::{ExitStatus, Failure};
use clap::Args;

use crate::arguments::cache::CacheArguments;
use crate::logging::LogArguments;

/// Arguments of `cairn s3`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn s3 --config /etc/cairn/s3-1.toml\n  \
    cairn s3 --config s3.toml --console 127.0.0.1:9001 --http 127.0.0.1:9002 --log debug")]
pub(crate) struct S3Arguments {
    /// Configuration file; `cairn config reference s3` lists its settings
    #[arg(long, value_name = "FILE")]
    config: PathBuf,

    /// Allow listening on a non-loopback address without HTTPS
    #[arg(long)]
    insecure: bool,

    /// Address of the web console; overrides `console_listen` in the configuration file
    #[arg(long, value_name = "IP:PORT")]
    console: Option<SocketAddr>,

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
        use cairn_daemon::config_file::gateway::GatewayFile;
        use cairn_daemon::process::{StopSignals, is_supervised, notify_ready, prepare_process};
        use cairn_daemon::startup_checks;
        use cairn_monitoring::{GatewayMonitor, HttpAccess, HttpServer};

        prepare_process()?;
        let GatewayFile { mut config, write_path, declarations, mut console } = GatewayFile::load(&self.config)?;
        let declared = declarations.read().map_err(Failure::usage)?;
        config.insecure |= self.insecure;
        config.public_http |= self.public_http;
        config.http = self.http.or(config.http);
        config.cache_dir = self.cache.cache_dir.or(config.cache_dir);
        config.cache_dir_size = self.cache.cache_dir_size.unwrap_or(config.cache_dir_size);
        console.console_listen = self.console.or(console.console_listen);
        console.check(&config).map_err(Failure::usage)?;
        self.log.install()?;
        let signals = StopSignals::listen()?;
        startup_checks::gateway(&config).await?;
        let is_public = config.public_http || config.insecure;
        let access = HttpAccess::of(config.protection().map_err(cairn_daemon::gateway_failure)?, config.insecure);
        let http = HttpServer::start(config.http.as_deref(), is_public, access).await?;
        let on_ready = |gateway, endpoint| {
            if let Some(http) = &http {
                http.started(GatewayMonitor { gateway, endpoint });
            }
            notify_ready();
        };
        let console = cairn_s3::for_console::ConsolePlan { settings: console, start: cairn_console::start };
        let stop = signals.first();
        let run =
            cairn_s3::run_declaring(&config, declared, write_path, Some(console), is_supervised(), on_ready, stop);
        Box::pin(run).await.map_err(cairn_daemon::gateway_failure)?;
        Ok(ExitStatus::Done)
    }

    #[cfg(not(feature = "s3"))]
    #[expect(clippy::unused_async, reason = "the signature is the same in every build")]
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        Err(Failure::BuiltWithoutS3)
    }
}
