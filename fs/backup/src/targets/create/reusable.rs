//! Finds what a run need not send: the packs of its parent, and those of interrupted runs with its own number.

use std::collections::HashMap;

use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::sorter::Sorter;
use crate::table::{Table, read_lines, temporary_file, write_lines};
use crate::targets::damage_notes::DamageNotes;
use crate::targets::format::catalog::{POSITION_LENGTH, Piece};
use crate::targets::format::manifest::{PIECES_STREAM, PackRecord};
use crate::targets::format::names::{PackId, RunId};
use crate::targets::format::pack::{PACK_BYTES, TRAILER_BYTES, read_index, tail_bytes};
use crate::targets::packer::{Reusable, ReusablePack};
use crate::targets::storage::{Backup, CONCURRENT_REQUESTS, Target};
use crate::targets::store::{Damage, Fetched, Listed, intact};

/// Number of unneeded bytes at which a pack is no longer reused.
const MAX_UNUSED_BYTES: u64 = PACK_BYTES as u64 / 2;

/// A full run inherits nothing. The packs of an interrupted run are downloaded, because nothing records their ETags.
pub(super) async fn find(
    target: &Target,
    run: RunId,
    parent: Option<Backup>,
    is_full: bool,
) -> Result<Reusable, Failure> {
    let (notes, listed) = (DamageNotes::list(target).await?, target.packs().await?);
    let inherited = match &parent.filter(|_| !is_full) {
        Some(parent) => match inherit(target, parent, &listed, &notes).await? {
            Ok(inherited) => Some(inherited),
            Err(damage) => {
                target.report_damage(&damage);
                note_part(target, &notes, &damage).await?;
                None
            }
        },
        None => None,
    };
    let (copies, mut packs) = match inherited {
        Some(inherited) => inherited,
        None => (Table::new(temporary_file()?)?, HashMap::new()),
    };
    let mut pieces = Sorter::new();
    for line in read_lines(copies.file()) {
        pieces.push(line?.get(POSITION_LENGTH + 1..).unwrap_or_default().to_owned())?;
    }
    let interrupted = listed.iter().filter(|(id, listed)| id.run.number == run.number && !listed.is_archived);
    let checked_pieces = async |id: PackId, size: u64| {
        intact!(target.check_pack(id).await);
        pieces_of(target, id, size).await
    };
    let read = async |(id, listed): (&PackId, &Listed)| (*id, listed.clone(), checked_pieces(*id, listed.size).await);
    let mut indexes = stream::iter(interrupted).map(read).buffer_unordered(CONCURRENT_REQUESTS);
    while let Some((id, Listed { size, etag, .. }, index)) = indexes.next().await {
        // No backup needs such a pack yet, so its damage harms nothing.
        let Ok(index) = index? else { continue };
        index.iter().try_for_each(|piece| pieces.push(piece.to_string()))?;
        packs.insert(id, ReusablePack { size, etag, is_sparse: false });
    }
    Ok(Reusable { copies, pieces: Table::new(write_lines(pieces.finish()?)?)?, packs })
}

/// Records the damage of a part whose listing looks right, so that the next check need not wait for its sector.
async fn note_part(target: &Target, notes: &DamageNotes, damage: &Damage) -> Result<(), Failure> {
    let (Damage::Altered(part) | Damage::Unreadable(part, _) | Damage::Archived(part)) = damage else { return Ok(()) };
    match target.listed_parts().await?.get(part) {
        Some(listed) => notes.record(target, part, listed, false).await,
        None => Ok(()),
    }
}

/// Returns the parent's catalog, and those of its packs that are still intact.
async fn inherit(
    target: &Target,
    parent: &Backup,
    listed: &HashMap<PackId, Listed>,
    notes: &DamageNotes,
) -> Fetched<(Table, HashMap<PackId, ReusablePack>)> {
    let catalog = Table::new(intact!(target.get_stream(parent, PIECES_STREAM).await))?;
    let confirm = async |(id, record): (PackId, PackRecord)| -> Fetched<(PackId, ReusablePack)> {
        let Some(found) = listed.get(&id) else { return Ok(Err(Damage::Missing(id.object()))) };
        if let Some(damage) = notes.damage_of(&id.object(), found) {
            return Ok(Err(damage));
        }
        // A directory has no ETags, and a copy of a bucket may have others.
        if (found.size != record.size || found.has_etag(record.etag.as_deref()) != Some(true))
            && let Err(damage) = target.check_pack(id).await?
        {
            notes.record(target, &id.object(), found, false).await?;
            return Ok(Err(damage));
        }
        let is_sparse = record.size.saturating_sub(record.used) > MAX_UNUSED_BYTES;
        Ok(Ok((id, ReusablePack { size: found.size, etag: found.etag.clone(), is_sparse })))
    };
    let confirmed =
        stream::iter(intact!(target.packs_of(parent).await)).map(confirm).buffer_unordered(CONCURRENT_REQUESTS);
    let packs = confirmed.try_filter_map(async |pack| Ok(pack.inspect_err(|damage| target.report_damage(damage)).ok()));
    Ok(Ok((catalog, packs.try_collect().await?)))
}

/// Reads the index of a pack of the current key.
async fn pieces_of(target: &Target, id: PackId, size: u64) -> Fetched<Vec<Piece>> {
    if size < TRAILER_BYTES {
        return Ok(Err(Damage::Missing(id.object())));
    }
    let trailer = intact!(target.get_range(id, size - TRAILER_BYTES..size).await);
    let end = intact!(target.get_range(id, size.saturating_sub(tail_bytes(&trailer).unwrap_or(size))..size).await);
    Ok(match read_index(&target.keys, id, size, &end) {
        Ok((key, pieces)) if key == target.keys.first() => Ok(pieces),
        Ok(_) => Err(Damage::UnknownKey(id.object())),
        Err(damage) => Err(damage),
    })
}
