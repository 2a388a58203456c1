mod chunk_status;
mod lock_status;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use cairn_backup::{SpecialFile, to_hex};
use cairn_client::{Client, ClientError, FoundBlob};
use cairn_codec::Digest;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{Extent, Key, LINK_TARGET_LIMIT_BYTES, Pool};
use cairn_proto::wire::StatusScope;
use cairn_report::{ExitStatus, Failure, plural};
use clap::Args;
use serde::Serialize;

use crate::connection::ClusterArguments;
use crate::names::{Role, resolve};
use crate::output::{console, mtime, number, plain_table};
use chunk_status::{ChunkStatus, chunks_of, spare};
use lock_status::LockStatus;

/// Arguments of `cairn stat`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn stat photo.jpg")]
pub(crate) struct StatArguments {
    /// File to inspect
    key: String,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The output of `stat --json`.
#[derive(Debug, Serialize)]
struct BlobStatus {
    key: String,
    uuid: String,
    size: u64,
    /// The part of `size` that is in holes.
    hole_size: u64,
    digest: String,
    layout: Option<String>,
    cell_size: Option<usize>,
    stripe_size: Option<u64>,
    /// The pools that hold its chunks. Omitted without chunks, and in a cluster without named pools.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pools: BTreeSet<Pool>,
    mode: String,
    mtime: String,
    serial: u64,
    writer_killed_by_signal: Option<u32>,
    /// Number of additional chunk losses that the blob can tolerate. Negative if the blob is unreadable.
    spare: Option<i64>,
    extents: Vec<ExtentStatus>,
    chunks: Vec<ChunkStatus>,
    /// The target if the key is a symbolic link. Bytes that are not UTF-8 are replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    link_target: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    special: Option<SpecialFile>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    xattrs: Vec<AttributeStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    locks: Vec<LockStatus>,
}

/// An extended attribute.
#[derive(Debug, Serialize)]
struct AttributeStatus {
    /// The name. Bytes that are not UTF-8 are replaced.
    name: String,
    /// The value if it is UTF-8.
    value: Option<String>,
    hex: String,
}

#[derive(Debug, Serialize)]
struct ExtentStatus {
    segment: String,
    first_row: u64,
    rows: u64,
    size: u64,
    kept_by: ExtentLocation,
}

/// The storage location of an extent's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum ExtentLocation {
    /// In chunks on the storage nodes.
    Nodes,
    /// Inline in the segment's record on the masters.
    Masters,
    /// Nowhere: the extent reads as zeros.
    Hole,
}

impl StatArguments {
    pub(crate) fn subject(&self) -> String {
        format!("stat {}", console::name_in_message(&self.key))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let name = resolve(&mut self.cluster, &self.key, Role::Entry).await?;
        let key = Key::try_from(if name.may_be_file() { name.text() } else { name.prefix() })?;
        let fetch = async |client: &Client| {
            let found = client.look_up_unprotected(&key).await?;
            let found = found.ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })?;
            let locks = client.lock_holders(&key).await?.into_iter().map(LockStatus::from).collect();
            let mut status = BlobStatus { locks, ..BlobStatus::of(&key, &found) };
            if status.pools.last().is_some_and(|pool| pool.is_default())
                && client.status_for(StatusScope::Capacity).await?.pools.is_empty()
            {
                status.pools.clear();
            }
            if found.entry().attributes.is_symlink() {
                let target = client.reader(Arc::new(found)).read(0, LINK_TARGET_LIMIT_BYTES).await?;
                status.link_target = Some(String::from_utf8_lossy(&target).into_owned());
            }
            Ok::<_, Failure>(status)
        };
        let status = self.cluster.with_client("stat", fetch).await?;
        console::print_result(self.json, &status, || status.text())
    }
}

impl BlobStatus {
    fn of(key: &Key, found: &FoundBlob) -> Self {
        let (blob, attributes) = (found.blob(), found.entry().attributes);
        let layout = found.layout();
        let inline = found.segments().iter().filter(|segment| segment.contents.is_some());
        let inline: HashSet<SegmentId> = inline.map(|segment| segment.id).collect();
        let on_nodes = found.segments().iter().filter(|segment| segment.contents.is_none());
        let chunks: Vec<Vec<ChunkStatus>> = on_nodes.map(|segment| chunks_of(found, segment)).collect();
        let places = found.segments().iter().flat_map(|segment| &segment.chunks).filter(|chunk| chunk.cells > 0);
        let pools = places.filter_map(|chunk| Some(found.node(chunk.place?.node)?.pool)).collect();
        let xattrs = found.user_attributes().iter().map(|(name, value)| AttributeStatus {
            name: String::from_utf8_lossy(name.as_bytes()).into_owned(),
            value: str::from_utf8(value).ok().map(str::to_owned),
            hex: to_hex(value),
        });
        Self {
            key: key.to_string(),
            uuid: blob.id.to_string(),
            size: blob.size_bytes,
            hole_size: found.stamped_entry().hole_bytes,
            digest: Digest::from_bytes(blob.digest).to_string(),
            layout: layout.map(|layout| format!("{}+{}", layout.data(), layout.code())),
            cell_size: layout.map(cairn_codec::Layout::cell_size_bytes),
            stripe_size: layout.map(cairn_codec::Layout::stripe_size_bytes),
            pools,
            mode: format!("{:04o}", attributes.permissions()),
            mtime: mtime(&attributes),
            serial: blob.serial,
            writer_killed_by_signal: Some(blob.writer_killed_by_signal).filter(|signal| *signal > 0),
            spare: layout.and_then(|layout| spare(&chunks, layout.data())),
            extents: blob
                .extents
                .iter()
                .map(|extent| ExtentStatus {
                    segment: extent.segment.to_string(),
                    first_row: extent.first_row,
                    rows: extent.rows,
                    size: extent.length_bytes,
                    kept_by: extent_location(&inline, extent),
                })
                .collect(),
            chunks: chunks.into_iter().flatten().collect(),
            link_target: None,
            special: SpecialFile::of(&attributes),
            xattrs: xattrs.collect(),
            locks: Vec::new(),
        }
    }

    fn text(&self) -> String {
        let layout = match (&self.layout, self.cell_size) {
            (Some(layout), Some(cell_size)) => format!("{layout}, cells of {cell_size} bytes"),
            _ => "none (no data is stored)".to_owned(),
        };
        let mut lines = vec![
            format!("Key      {}", console::name(&self.key)),
            format!("UUID     {} (serial {})", self.uuid, self.serial),
            format!("Size     {}", self.size),
            format!("Mode     {}   Modified {}", self.mode, self.mtime),
            format!("Digest   {}", self.digest),
            format!("Layout   {layout}"),
            format!("Extents  {}", self.extents.len()),
        ];
        let pools: Vec<String> = self.pools.iter().map(Pool::to_string).collect();
        lines.extend((!pools.is_empty()).then(|| format!("Pool     {}", pools.join(", "))));
        lines.extend(self.special.map(|special| format!("Type     {}", special.noun())));
        lines.extend(self.link_target.iter().map(|target| format!("Link to  {}", console::name(target))));
        lines.extend(self.xattrs.iter().map(|AttributeStatus { name, value, hex }| {
            let value = value.as_ref().map_or_else(|| format!("0x{hex}"), |text| format!("{text:?}"));
            format!("Xattr    {}={value}", console::name(name))
        }));
        lines.extend((self.hole_size > 0).then(|| format!("Holes    {} bytes, not stored", self.hole_size)));
        let inline_extents = self.extents.iter().filter(|extent| extent.kept_by == ExtentLocation::Masters).count();
        if inline_extents > 0 {
            lines.push(format!(
                "Inline   {} stored on the masters",
                if inline_extents == self.extents.len() { "all data" } else { "some data" }
            ));
        }
        lines.extend(self.spare.map(spare_line));
        lines.extend(self.writer_killed_by_signal.map(|signal| format!("Writer   was killed by signal {signal}")));
        lines.extend(self.locks.iter().map(LockStatus::line));
        if !self.chunks.is_empty() {
            lines.push(self.chunk_table());
        }
        lines.join("\n")
    }

    fn chunk_table(&self) -> String {
        let mut table = plain_table(&["CHUNK", "KIND", "NODE", "ADDRESS", "STATE", "BYTES"]);
        for chunk in &self.chunks {
            let text = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned()).into();
            table.add_row([
                number(chunk.index),
                chunk.kind.into(),
                text(&chunk.node),
                text(&chunk.address),
                chunk.state.name().into(),
                number(chunk.size),
            ]);
        }
        table.trim_fmt()
    }
}

fn extent_location(inline: &HashSet<SegmentId>, extent: &Extent) -> ExtentLocation {
    match (extent.is_hole(), inline.contains(&extent.segment)) {
        (true, _) => ExtentLocation::Hole,
        (false, true) => ExtentLocation::Masters,
        (false, false) => ExtentLocation::Nodes,
    }
}

fn spare_line(spare: i64) -> String {
    match spare {
        0.. => format!("Spare    {} may be lost", plural(spare.unsigned_abs(), "more chunk")),
        _ => format!("Spare    none: {} needed to read the blob", plural(spare.unsigned_abs(), "more chunk")),
    }
}

#[cfg(test)]
mod tests {
    use cairn_client::ChunkState;

    use super::chunk_status::ChunkStatus;
    use super::{BlobStatus, ExtentLocation, ExtentStatus};

    #[test]
    fn json_fields_are_stable() {
        let status = BlobStatus {
            key: "k".to_owned(),
            uuid: "u".to_owned(),
            locks: Vec::new(),
            size: 9,
            hole_size: 0,
            digest: "d".to_owned(),
            layout: Some("4+2".to_owned()),
            cell_size: Some(65_536),
            stripe_size: Some(1 << 26),
            pools: [].into(),
            mode: "0644".to_owned(),
            mtime: "t".to_owned(),
            serial: 3,
            writer_killed_by_signal: None,
            spare: Some(2),
            extents: vec![ExtentStatus {
                segment: "s".to_owned(),
                first_row: 0,
                rows: 1,
                size: 9,
                kept_by: ExtentLocation::Nodes,
            }],
            chunks: vec![ChunkStatus {
                segment: "s".to_owned(),
                index: 5,
                kind: "code",
                node: Some("node-5".to_owned()),
                address: None,
                state: ChunkState::Down,
                size: 10,
            }],
            link_target: None,
            special: None,
            xattrs: Vec::new(),
        };
        assert_eq!(
            serde_json::to_string(&status).unwrap(),
            concat!(
                r#"{"key":"k","uuid":"u","size":9,"hole_size":0,"digest":"d","layout":"4+2","cell_size":65536,"#,
                r#""stripe_size":67108864,"mode":"0644","mtime":"t","serial":3,"writer_killed_by_signal":null,"#,
                r#""spare":2,"extents":[{"segment":"s","first_row":0,"rows":1,"size":9,"kept_by":"nodes"}],"#,
                r#""chunks":[{"segment":"s","index":5,"kind":"code","node":"node-5","address":null,"#,
                r#""state":"down","size":10}]}"#
            )
        );
        let text = status.text();
        assert!(text.contains("Spare    2 more chunks may be lost") && text.contains("node-5"), "{text}");
    }
}
