//! Changes of the group of masters that an administrator asks for.

use std::io;

use tokio::time::timeout;

use super::raft::ChangeError;
use super::{LeaderStatus, MemberRole, MemberState, ReplicatedStore, Store};

/// Why the masters did not do what was asked of them.
#[derive(Debug, thiserror::Error)]
pub enum AdministrationError {
    /// The group was not changed.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// Nobody who can be added is at the address.
    #[error("no master answers at {address}: {why}; start it with join before it is added")]
    NoMaster {
        /// The address.
        address: String,
        /// What happened.
        why: String,
    },
    /// The state cannot be copied.
    #[error("cannot copy the masters' state: {source}")]
    Backup {
        /// What the system or the database says.
        source: io::Error,
    },
    /// The state of this master failed verification.
    #[error(
        "the state of {master} is damaged: {what}; elect another master (cairn master transfer-leader), back up again \
         and replace {master}. If it is the only master, restore the latest good backup"
    )]
    DamagedState {
        /// Name of this master.
        master: String,
        /// The damage.
        what: String,
    },
    /// Another master is elected.
    #[error("this master is not elected")]
    NotElected {
        /// Address of the one that is, where known.
        elected: Option<String>,
    },
}

impl ReplicatedStore {
    /// Takes the master that waits at `address` into the group and answers its Raft id. It becomes a voter by itself.
    pub async fn add_master(&self, address: &str) -> Result<u64, AdministrationError> {
        self.must_lead()?;
        let newcomer =
            self.peers().introduce(address, &self.introduction()).await.map_err(|error| {
                AdministrationError::NoMaster { address: address.to_owned(), why: error.to_string() }
            })?;
        let newcomer = newcomer.introduction;
        let highest = self.state().masters().borrow().highest();
        self.group().add(&newcomer, highest).await?;
        Ok(newcomer.member.id)
    }

    /// Takes a master out of the group for ever. One that is to remove itself hands over first, and names who leads.
    pub async fn remove_master(&self, id: u64) -> Result<(), AdministrationError> {
        self.must_lead()?;
        let members = self.members_status();
        if id == self.group().me() && members.iter().filter(|status| status.role == MemberRole::Voter).count() > 1 {
            self.step_down(None).await?;
            return Err(ChangeError::NotLeading { leader: self.group().leader_address() }.into());
        }
        let elected = members
            .iter()
            .any(|status| status.member.id == id && status.elected && status.state == MemberState::Active);
        if elected && id != self.group().me() {
            // Removing it now would leave nobody elected until its lease runs out.
            let me = self.group().me();
            let why =
                format!("master {id} is still elected; ask again, or run `cairn master transfer-leader {me}` first");
            return Err(ChangeError::Unfinished { why }.into());
        }
        let highest = self.state().masters().borrow().highest();
        Ok(self.group().remove(id, highest, self.fresh()).await?)
    }

    /// Has the master `id` lead Raft and be elected. Does nothing if it is elected already.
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
            return Err(ChangeError::Refused { why: format!("there is no master {id}") }.into());
        };
        if successor.role != MemberRole::Voter {
            let why = format!("master {id} does not vote yet: it is still catching up");
            return Err(ChangeError::Refused { why }.into());
        }
        if !self.group().is_heard(id, self.fresh()).await {
            // A leader that hands over to nobody takes no commands until the next election.
            let why = format!("master {id} does not answer: start it first, or name another");
            return Err(ChangeError::Refused { why }.into());
        }
        self.step_down(Some(id)).await
    }

    /// Hands Raft over, to the voter that is furthest ahead where none is named. Returns once the lease is given up as well:
    /// a master that is removed before that could not do it any more.
    async fn step_down(&self, successor: Option<u64>) -> Result<(), AdministrationError> {
        let unfinished = |why: &str| AdministrationError::Change(ChangeError::Unfinished { why: why.to_owned() });
        let mut lease = self.state().lease();
        let epoch = lease.borrow().as_ref().map(|seen| seen.record.epoch);
        let handed_over = match successor {
            Some(successor) => self.group().pass_on(successor).await,
            None => self.group().hand_over().await,
        };
        if !handed_over {
            return Err(unfinished("no other master has taken the lead of Raft; ask again"));
        }
        let given_up = lease.wait_for(|seen| {
            seen.as_ref().is_none_or(|seen| seen.record.is_released() || Some(seen.record.epoch) != epoch)
        });
        match timeout(self.fresh(), given_up).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(unfinished("the lease has to run out; ask again")),
        }
    }

    fn must_lead(&self) -> Result<(), ChangeError> {
        let group = self.group();
        let leads = *group.leads().borrow();
        if leads { Ok(()) } else { Err(ChangeError::NotLeading { leader: group.leader_address() }) }
    }
}
