use cairn_proto::ids::{ClusterId, InvalidId, MasterId};
use cairn_proto::wire;
use cairn_proto::wire::MemberStanding;

use super::Member;
use super::history::History;

/// The identity that a master reports to its peers in the `Introduce` RPC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Introduction {
    /// Raft id, name and address.
    pub(crate) member: Member,
    /// UUID of the master's data directory.
    pub(crate) disk: MasterId,
    /// The cluster id, once known.
    pub(crate) cluster: Option<ClusterId>,
    /// Sorted ids of the configured initial members. Empty if the master is to join an existing group.
    pub(crate) founders: Vec<u64>,
    /// Whether this data directory has ever belonged to a group.
    pub(crate) grouped: bool,
    /// The encryption of the data directory.
    pub(crate) encryption: wire::Encryption,
}

/// A peer's response to the `Introduce` RPC.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PeerResponse {
    /// Identity of the responding master.
    pub(crate) introduction: Introduction,
    /// The caller's membership status in the responder's group.
    pub(crate) standing: MemberStanding,
    /// The origin of the responder's state. `None` if that cannot be read.
    pub(crate) history: Option<History>,
}

/// Error for a malformed `Introduce` message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidIntroduction {
    #[error(transparent)]
    Id(#[from] InvalidId),
    #[error("a field is missing or too long")]
    Field,
}

/// Maximum length of a name or address.
const TEXT_LIMIT_BYTES: usize = 255;
/// Maximum number of initial members.
const MAX_INITIAL_MEMBERS: usize = 64;

impl Introduction {
    /// Validates and converts the protobuf message.
    pub(crate) fn from_wire(message: Option<wire::Introduction>) -> Result<Self, InvalidIntroduction> {
        let message = message.ok_or(InvalidIntroduction::Field)?;
        let texts = [&message.name, &message.address];
        let sound = texts.iter().all(|text| text.len() <= TEXT_LIMIT_BYTES) && !message.address.is_empty();
        if message.master == 0 || !sound || message.founders.len() > MAX_INITIAL_MEMBERS {
            return Err(InvalidIntroduction::Field);
        }
        Ok(Self {
            encryption: message.encryption(),
            member: Member { id: message.master, name: message.name, address: message.address },
            disk: MasterId::from_wire(&message.disk)?,
            cluster: ClusterId::from_wire_opt(&message.cluster)?,
            founders: message.founders,
            grouped: message.grouped,
        })
    }

    pub(crate) fn to_wire(&self) -> wire::Introduction {
        wire::Introduction {
            master: self.member.id,
            disk: self.disk.to_wire(),
            name: self.member.name.clone(),
            address: self.member.address.clone(),
            cluster: self.cluster.map_or_default(ClusterId::to_wire),
            founders: self.founders.clone(),
            grouped: self.grouped,
            encryption: self.encryption.into(),
        }
    }
}

impl PeerResponse {
    /// Validates and converts the protobuf message.
    pub(crate) fn from_wire(message: wire::IntroduceResponse) -> Result<Self, InvalidIntroduction> {
        let standing = MemberStanding::try_from(message.standing).map_err(|_| InvalidIntroduction::Field)?;
        let history = message.history.map(History::from_wire).transpose().map_err(|_| InvalidIntroduction::Field)?;
        Ok(Self { introduction: Introduction::from_wire(message.introduction)?, standing, history })
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::MasterId;
    use cairn_proto::wire;

    use super::{Introduction, Member};

    #[test]
    fn introduction_round_trips_and_rejects_invalid_fields() {
        let introduction = Introduction {
            member: Member { id: 4, name: "master-4".to_owned(), address: "a:1".to_owned() },
            disk: MasterId::generate(),
            cluster: None,
            founders: vec![1, 4],
            grouped: true,
            encryption: wire::Encryption::Fscrypt,
        };
        let good = introduction.to_wire();
        assert_eq!(Introduction::from_wire(Some(good.clone())), Ok(introduction));
        for bad in [
            None,
            Some(wire::Introduction { master: 0, ..good.clone() }),
            Some(wire::Introduction { address: String::new(), ..good.clone() }),
            Some(wire::Introduction { name: "x".repeat(256), ..good.clone() }),
            Some(wire::Introduction { founders: vec![1; 65], ..good.clone() }),
            Some(wire::Introduction { disk: "short".into(), ..good.clone() }),
        ] {
            Introduction::from_wire(bad.clone()).expect_err(&format!("{bad:?}"));
        }
    }
}
