use cairn_proto::wire::{DiskRoom, GetStatusResponse, MasterStatus};

use crate::output::size;

/// Advice appended to every message about a full disk.
const NEXT_STEP: &str = "delete files or add disk space";

/// Returns an error message if the masters refuse new data because their disks are full.
pub(crate) fn shortage(status: &GetStatusResponse) -> Option<String> {
    let why = Some(&status.shortage).filter(|why| !why.is_empty())?;
    Some(format!("the masters refuse new data: {why}; {NEXT_STEP}"))
}

/// Returns a warning for each master that is low on disk space or has lost log entries that it acknowledged.
pub(crate) fn warnings(masters: &[MasterStatus]) -> Vec<String> {
    low_disk_warnings(masters).chain(outdated_master_warnings(masters)).collect()
}

pub(super) fn outdated_master_warnings(masters: &[MasterStatus]) -> impl Iterator<Item = String> {
    masters.iter().filter(|master| master.lapsed).map(|master| {
        format!(
            "{} has lost changes that it acknowledged, because its data directory was replaced with an older \
             copy; remove this master, and add it again with an empty directory and a new id",
            master.name
        )
    })
}

pub(super) fn low_disk_warnings(masters: &[MasterStatus]) -> impl Iterator<Item = String> {
    masters.iter().filter_map(|master| {
        let DiskRoom { dir, free_bytes, floor_bytes, warning_bytes } = master.room.as_ref()?;
        let (free, floor) = (size(*free_bytes), size(*floor_bytes));
        (free_bytes < warning_bytes).then(|| {
            format!(
                "{} has {free} free on {dir}; new data is refused once a majority of the masters has less \
                 than {floor} free; {NEXT_STEP}",
                master.name
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::{DiskRoom, GetStatusResponse, MasterStatus};

    use super::{shortage, warnings};

    #[test]
    fn low_disk_space_warns_and_full_disk_reports_shortage() {
        let master = |number: u64| MasterStatus {
            name: format!("master-{number}"),
            room: Some(DiskRoom {
                dir: "/d".to_owned(),
                free_bytes: number * (50 << 20),
                floor_bytes: 64 << 20,
                warning_bytes: 128 << 20,
            }),
            ..MasterStatus::default()
        };
        let unreported = MasterStatus { name: "master-4".to_owned(), ..MasterStatus::default() };
        let found = warnings(&[master(3), master(2), unreported]);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("master-2 has 100.0 MiB free on /d; new data is refused"), "{found:?}");

        let status =
            |shortage: &str| GetStatusResponse { shortage: shortage.to_owned(), ..GetStatusResponse::default() };
        assert_eq!(shortage(&status("")), None);
        assert!(shortage(&status("master-1 is full")).unwrap().contains("master-1 is full; delete files"));
    }
}
