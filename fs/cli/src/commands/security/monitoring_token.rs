use std::path::PathBuf;
use std::time::SystemTime;

use cairn_proto::security::{Authority, write_secret};
use cairn_report::{ExitStatus, Failure};
use clap::Args;

use super::create::authority_file;
use super::expiry::Expiry;
use crate::output::console;

/// Arguments of `cairn security monitoring-token`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn security monitoring-token -o cairn.token")]
pub(super) struct TokenArguments {
    /// The cluster's authority [default: ./cairn-security/authority.pem, or /etc/cairn/security/authority.pem]
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,

    /// File for the token, which must not exist
    #[arg(long, short, value_name = "FILE", default_value = "cairn.token")]
    output: PathBuf,

    /// Expiry of the token, which cannot be revoked: a duration (90d), a date in UTC (2031-05-01), or never
    #[arg(long, value_name = "WHEN", default_value = "never")]
    expires: Expiry,
}

impl TokenArguments {
    pub(super) fn run(self) -> Result<ExitStatus, Failure> {
        if self.output.as_os_str() == "-" {
            return Err(Failure::usage("the token is a secret, and is not printed; name a file with --output"));
        }
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let expires_at_ms = self.expires.unix_ms(now_ms);
        if (1..=now_ms).contains(&expires_at_ms) {
            return Err(Failure::usage("the expiry is in the past; choose a later one"));
        }
        let authority = Authority::read(&authority_file(self.authority.as_deref())?)?;
        let token = authority.issue_monitoring_token(expires_at_ms)?;
        write_secret(&self.output, &format!("{token}\n")).map_err(Failure::file("write", &self.output))?;
        console::message(format_args!(
            "wrote {}; give it to Prometheus as authorization.credentials_file, or enter its text as the password of \
             the status page",
            self.output.display()
        ));
        Ok(ExitStatus::Done)
    }
}
