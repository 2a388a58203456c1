use cairn_proto::wire::{DiskRoom, GetStatusResponse, MasterStatus};

use crate::cli::output::size;

/// The advice for any full disk.
const NEXT_STEP: &str = "delete files or add space";

/// Why the masters refuse new data, if they do.
pub(crate) fn shortage(status: &GetStatusResponse) -> Option<String> {
    let why = Some(&status.shortage).filter(|why| !why.is_empty())?;
    Some(format!("the masters take nothing new: {why}; {NEXT_STEP}"))
}

/// Masters whose disks are nearly full, or are full without the others being held up, and those with older data.
pub(crate) fn warnings(masters: &[MasterStatus]) -> Vec<String> {
    low_disk_warnings(masters).chain(outdated_master_warnings(masters)).collect()
}

pub(super) fn outdated_master_warnings(masters: &[MasterStatus]) -> impl Iterator<Item = String> {
    masters.iter().filter(|master| master.lapsed).map(|master| {
        format!(
            "{} lacks changes that it had confirmed: its folder was put back to an older copy; remove it, and add it on an empty \
             folder under a new id",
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
                "{} has {free} free on {dir}; with less than {floor} on most masters nothing new is taken: {NEXT_STEP}",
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
    fn nearly_full_disks_warn_and_full_ones_are_a_shortage() {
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
        let unheard = MasterStatus { name: "master-4".to_owned(), ..MasterStatus::default() };
        let found = warnings(&[master(3), master(2), unheard]);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("master-2 has 100.0 MiB free on /d; with less than 64.0 MiB"), "{found:?}");

        let status =
            |shortage: &str| GetStatusResponse { shortage: shortage.to_owned(), ..GetStatusResponse::default() };
        assert_eq!(shortage(&status("")), None);
        assert!(shortage(&status("master-1 is full")).unwrap().contains("master-1 is full; delete files"));
    }
}
