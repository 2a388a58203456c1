//! Commands for replacing a cluster's certificate authority. They never copy or print the authority's private key.

use std::path::PathBuf;

use cairn_proto::security::{AuthorityCertificate, CredentialsFile};
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use serde::Serialize;

use crate::output::console;

/// Arguments of `cairn security certificate`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn security certificate --authority new/authority.pem")]
pub(super) struct CertificateArguments {
    /// Certificate authority file, written by `cairn security init`
    #[arg(long, value_name = "FILE", default_value = "./cairn-security/authority.pem")]
    authority: PathBuf,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// JSON output of `cairn security certificate`.
#[derive(Debug, Serialize)]
struct CertificateOutput {
    id: String,
    certificate: String,
}

/// Arguments shared by `cairn security trust` and `cairn security distrust`.
#[derive(Debug, Args)]
pub(super) struct TrustArguments {
    /// Certificate authority file, or the output of `cairn security certificate`
    #[arg(long, value_name = "FILE")]
    authority: PathBuf,

    /// Credentials files of daemons, administrators or access keys, to modify in place
    #[arg(required = true, value_name = "CREDENTIALS")]
    files: Vec<PathBuf>,

    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// A file in the JSON output of `cairn security trust` and `cairn security distrust`.
#[derive(Debug, Serialize)]
struct TrustLine {
    file: String,
    /// Ids of the authorities that the file trusts now.
    authorities: Vec<String>,
}

impl CertificateArguments {
    pub(super) fn run(self) -> Result<ExitStatus, Failure> {
        let authority = AuthorityCertificate::read(&self.authority)?;
        let shown = CertificateOutput { id: authority.id(), certificate: authority.to_pem() };
        console::print_result(self.json, &shown, || shown.certificate.trim_end())
    }
}

impl TrustArguments {
    /// Adds or removes the authority. Validates all files before modifying any.
    pub(super) fn run(self, is_trusted: bool) -> Result<ExitStatus, Failure> {
        let authority = AuthorityCertificate::read(&self.authority)?;
        let mut changed = Vec::new();
        for path in &self.files {
            let mut file = CredentialsFile::read(path)?;
            if is_trusted {
                file.trust(&authority);
            } else if !file.distrust(&authority) {
                return Err(Failure::usage(format!(
                    "{} is signed by authority {}, so no file was changed; first replace it with credentials of the new \
                     authority",
                    path.display(),
                    authority.id()
                )));
            }
            changed.push((path, file));
        }
        for (path, file) in changed {
            file.save().map_err(Failure::file("replace", path))?;
            if file.has_extra_key() {
                console::message(format_args!(
                    "cairn: removed a second private key from {}; if it is an authority's and others could read the \
                     file, replace that authority",
                    path.display()
                ));
            }
            let authorities = file.authorities().iter().map(AuthorityCertificate::id).collect();
            let line = TrustLine { file: path.display().to_string(), authorities };
            console::print_result(self.json, &line, || {
                format!("{} trusts {}", line.file, line.authorities.join(", "))
            })?;
        }
        Ok(ExitStatus::Done)
    }
}
