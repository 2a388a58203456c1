//! Exchanges the token of `--join` for credentials.

use std::fs;
use std::io::{self, BufRead, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Client, ClientError, ClientOptions};
use cairn_disk::{if_exists, parent_of, sync_dir};
use cairn_proto::security::{InvitationToken, Rejection};
use cairn_proto::transport::TcpConnector;
use cairn_proto::wire::{AccessKey, InvitationBundle, RedeemInvitationRequest};
use cairn_report::{ExitStatus, Failure};
use tempfile::NamedTempFile;

/// Timeout while no master responds at all.
const NO_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of a token on standard input.
const TOKEN_LIMIT_BYTES: u64 = 8 << 10;

/// One machine's use of a token. Its id is saved before the first request, so that only this machine can repeat an
/// interrupted attempt.
pub(crate) struct Redemption {
    pub(crate) token: InvitationToken,
    id_file: PathBuf,
}

impl Redemption {
    /// Parses the value of `--join`, which is `-` for standard input. The attempt is saved in `directory`.
    pub(crate) fn of(value: &str, is_for_host: bool, directory: &Path) -> Result<Self, Failure> {
        let mut line = String::new();
        if value == "-" {
            let read = io::stdin().lock().take(TOKEN_LIMIT_BYTES).read_line(&mut line);
            read.map_err(|source| Failure::System { action: "read the token", source })?;
        }
        // The input may be the whole line that `cairn invite` has printed.
        let word = line.split_whitespace().next_back().unwrap_or(value);
        let token: InvitationToken = word.parse().map_err(Failure::usage)?;
        match (token.is_for_host, is_for_host) {
            (true, false) => Err(Failure::usage("the token is for a host; use it with cairn server install --join")),
            (false, true) => Err(Failure::usage("the token is for a person; use it with cairn mount DIR --join")),
            _ => Ok(Self {
                id_file: directory.join(format!(".joining-{}", InvitationToken::short_id(&token.id()))),
                token,
            }),
        }
    }

    /// Returns the credentials, and the access key of a person.
    pub(crate) async fn redeem(&self) -> Result<(InvitationBundle, Option<AccessKey>), Failure> {
        let is_first = self.save_id().map_err(Failure::file("write", &self.id_file))?;
        let joiner = fs::read(&self.id_file).map_err(Failure::file("read", &self.id_file))?.into();
        let options = ClientOptions {
            connector: self.token.connector(Arc::new(TcpConnector)),
            unanswered_limit: NO_RESPONSE_TIMEOUT,
            ..ClientOptions::new(self.token.masters.clone(), "join")
        };
        let request = RedeemInvitationRequest { proof: self.token.proof(), joiner };
        let refusal = match Client::open(options).await?.redeem_invitation(request).await {
            Ok(response) => {
                return Ok((self.token.open(&response.sealed_bundle).map_err(Failure::other)?, response.key));
            }
            Err(ClientError::NotAuthenticated { why, .. }) if why.contains(&Rejection::PeerUntrusted.to_string()) => {
                let masters = self.token.masters.join(", ");
                let why = format!(
                    "the token belongs to another cluster than the one at {masters}, so nothing was sent; check this \
                     machine's network, or ask for a new token"
                );
                Failure::new(ExitStatus::Failed, why)
            }
            Err(refusal @ ClientError::AccessDenied { .. }) => refusal.into(),
            Err(error) => return Err(error.into()),
        };
        if is_first {
            self.finish()?;
        }
        Err(refusal)
    }

    /// Returns whether an earlier attempt was interrupted.
    pub(crate) fn is_begun(&self) -> bool {
        self.id_file.exists()
    }

    /// Deletes the saved attempt, after which the token is useless here too.
    pub(crate) fn finish(&self) -> Result<(), Failure> {
        if_exists(fs::remove_file(&self.id_file)).map(drop).map_err(Failure::file("remove", &self.id_file))
    }

    /// Saves a random id durably. Returns false if an earlier attempt has saved one.
    fn save_id(&self) -> io::Result<bool> {
        let directory = parent_of(&self.id_file);
        fs::create_dir_all(directory)?;
        let mut file = NamedTempFile::new_in(directory)?;
        file.write_all(&rand::random::<[u8; 16]>())?;
        file.as_file().sync_all()?;
        match file.persist_noclobber(&self.id_file) {
            Ok(_) => sync_dir(directory).map(|()| true),
            Err(failure) if failure.error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            Err(failure) => Err(failure.error),
        }
    }
}
