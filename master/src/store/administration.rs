//! Administrative operations on the master group: add, remove and transfer leadership.

use std::io;

use tokio::time::timeout;

use super::history::is_outdated;
use super::raft::ChangeError;
use super::{Introduction, LeaderStatus, MemberRole, MemberState, ReplicatedStore, Store};

/// Error from an administrative operation on the masters.
#[derive(Debug, thiserror::Error)]
pub enum AdministrationError {
    /// The membership change failed.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// No master responded at the given address.
    #[error("no master responds at {address}: {why}; start it with `join` in its configuration, then add it")]
    NoMaster {
        /// Address of the master to add.
        address: String,
        /// The connection error.
        why: String,
    },
    /// The state could not be copied for a backup.
    #[error("cannot copy the masters' state: {source}")]
    Backup {
        /// The underlying I/O or database error.
        source: io::Error,
    },
    /// The state of this master failed verification.
    #[error(
        "the state of {master} is damaged: {what}; back up again once another master is elected. If it is the only \
         master, run cairn master restore with the latest good backup"
    )]
    DamagedState {
        /// Name of this master.
        master: String,
        /// Description of the damage.
        what: String,
    },
    /// This master is not the elected master.
    #[error("this master is not elected")]
    NotElected {
        /// Address of the elected master, if known.
        elected: Option<String>,
    },
}

impl ReplicatedStore {
    /// Adds the master at `address` as a learner and returns its Raft id. It is promoted to voter once it has caught
    /// up.
    pub async fn add_master(&self, address: &str) -> Result<u64, AdministrationError> {
        self.add_checked_master(address, false).await
    }

    /// Like [`Self::add_master`], but refuses a new master on an unencrypted disk if the cluster `requires_encryption`.
    pub(crate) async fn add_checked_master(
        &self,
        address: &str,
        requires_encryption: bool,
    ) -> Result<u64, AdministrationError> {
        self.require_raft_leader()?;
        let newcomer =
            self.peers().introduce(address, &self.introduction()).await.map_err(|error| {
                AdministrationError::NoMaster { address: address.to_owned(), why: error.to_string() }
            })?;
        let newcomer = newcomer.introduction;
        self.refuse_copy(&newcomer).await?;
        let is_member = self.members_status().iter().any(|status| status.disk == newcomer.disk);
        if requires_encryption && !is_member && !newcomer.encryption.is_encrypted() {
            let why = format!(
                "the cluster requires encryption, but the master at {address} does not report an encrypted disk; run \
                 the current version on an empty disk with --encryption-key, or on LUKS"
            );
            return Err(ChangeError::Refused { why }.into());
        }
        if !is_member {
            self.refuse_if_outdated()?;
        }
        let highest = self.state().masters().borrow().highest();
        self.group().add(&newcomer, highest).await?;
        Ok(newcomer.member.id)
    }

    /// Fails if `newcomer` has the directory id of a member that still runs at another address.
    async fn refuse_copy(&self, newcomer: &Introduction) -> Result<(), ChangeError> {
        let new = &newcomer.member.address;
        let known = self.members_status().into_iter().find(|status| status.disk == newcomer.disk);
        // Two addresses may lead to one process, so compare the addresses that the processes report.
        if let Some(old) = known.map(|status| status.member.address).filter(|old| old != new)
            && let Ok(found) = self.peers().introduce(&old, &self.introduction()).await
            && found.introduction.disk == newcomer.disk
            && found.introduction.member.address != *new
        {
            let why = format!("the master at {new} has a copy of the directory of the master at {old}: stop the copy");
            return Err(ChangeError::Refused { why });
        }
        Ok(())
    }

    /// Removes a master from the group permanently. If `id` is this master, transfers leadership instead and fails with
    /// `NotLeading`, so that the caller retries at the new leader.
    pub async fn remove_master(&self, id: u64) -> Result<(), AdministrationError> {
        self.require_raft_leader()?;
        self.refuse_if_outdated()?;
        let members = self.members_status();
        if id == self.group().me() && members.iter().filter(|status| status.role == MemberRole::Voter).count() > 1 {
            self.step_down(None).await?;
            return Err(ChangeError::NotLeading { leader: self.group().leader_address() }.into());
        }
        let elected = members
            .iter()
            .any(|status| status.member.id == id && status.elected && status.state == MemberState::Active);
        if elected && id != self.group().me() {
            // Removing the lease holder now would leave no master elected until its lease expires.
            let me = self.group().me();
            let why = format!("master {id} is still elected; retry, or run `cairn master transfer-leader {me}` first");
            return Err(ChangeError::Unfinished { why }.into());
        }
        let highest = self.state().masters().borrow().highest();
        Ok(self.group().remove(id, highest, self.active_window()).await?)
    }

    /// Transfers Raft leadership and the lease to master `id`. Does nothing if that master is already elected.
    pub async fn transfer_to(&self, id: u64) -> Result<(), AdministrationError> {
        let leader_status = self.leader_status().borrow().clone();
        if let LeaderStatus::Following { elected } = leader_status {
            return Err(AdministrationError::NotElected { elected });
        }
        if id == self.group().me() {
            return Ok(());
        }
        let members = self.members_status();
        let Some(successor) = members.iter().find(|status| status.member.id == id) else {
            return Err(ChangeError::Refused {
                why: format!("there is no master {id}; `cairn master list` shows the ids"),
            }
            .into());
        };
        if successor.role != MemberRole::Voter {
            let why = format!("master {id} is a learner that is still catching up; retry once it is a voter");
            return Err(ChangeError::Refused { why }.into());
        }
        if self.is_damaged(id) {
            let why = format!("master {id} is damaged; retry once it has renewed its state, or choose another master");
            return Err(ChangeError::Refused { why }.into());
        }
        if !self.group().is_reachable(id, self.active_window()).await {
            // After a transfer to an unreachable master, no command is accepted until the next election.
            let why =
                format!("master {id} does not respond, or is still catching up; start it, or choose another master");
            return Err(ChangeError::Refused { why }.into());
        }
        self.step_down(Some(id)).await
    }

    /// Transfers Raft leadership to `successor`, or by default to the most up-to-date voter. Also waits for the lease
    /// to be released, which a removed master could no longer do.
    async fn step_down(&self, successor: Option<u64>) -> Result<(), AdministrationError> {
        let unfinished = |why: &str| AdministrationError::Change(ChangeError::Unfinished { why: why.to_owned() });
        let mut lease = self.state().lease();
        let epoch = lease.borrow().as_ref().map(|seen| seen.record.epoch);
        let handed_over = match successor {
            Some(successor) => self.group().transfer_leadership(successor).await,
            None => self.group().transfer_to_best_voter().await,
        };
        if !handed_over {
            return Err(unfinished("no other master took over as Raft leader; retry"));
        }
        let given_up = lease.wait_for(|seen| {
            seen.as_ref().is_none_or(|seen| seen.record.is_released() || Some(seen.record.epoch) != epoch)
        });
        match timeout(self.extend_timeout(self.active_window()), given_up).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(unfinished("the lease was not released and must expire first; retry")),
        }
    }

    /// Fails while the state is known to be an older copy, whose group must not replace the masters with newer data.
    fn refuse_if_outdated(&self) -> Result<(), ChangeError> {
        let outdated = self.view().and_then(|view| is_outdated(view.as_ref()));
        if outdated.map_err(|error| ChangeError::Unfinished { why: error.to_string() })? {
            let why = "the metadata is outdated, and another master may have the latest; see cairn status".to_owned();
            return Err(ChangeError::Refused { why });
        }
        Ok(())
    }

    fn require_raft_leader(&self) -> Result<(), ChangeError> {
        let group = self.group();
        let leads = *group.leads().borrow();
        if leads { Ok(()) } else { Err(ChangeError::NotLeading { leader: group.leader_address() }) }
    }
}
