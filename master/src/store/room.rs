//! Free space on a master's data disk: monitoring, refusal of growth, and reclamation.

mod disk_room;
mod keeper;
mod making_way;
mod reserve;
mod shortage;

pub(super) use keeper::RoomKeeper;
pub(super) use making_way::make_way;
pub(super) use reserve::release_start_reserve;
