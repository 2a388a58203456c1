//! Compares the nodes of every blob's chunks with the placement rules.

use std::collections::BTreeSet;

use cairn_fs::client::{Client, ClientError, ClientOptions, FoundBlob};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, KeyEntry, Pool, Segment, UploadKey};
use cairn_proto::wire;

const PAGE_KEYS: u32 = 1000;

/// A blob that a key or a version has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacedBlob {
    /// The key that it has, or had last.
    pub key: String,
    /// Its id, which each move changes.
    pub id: BlobId,
    /// Whether the key still has it.
    pub is_current: bool,
    /// For each segment, the pools of the nodes that have its chunks. Inline data has none.
    pub segments: Vec<BTreeSet<Pool>>,
}

impl PlacedBlob {
    /// Returns whether every segment is on the nodes of `pool`.
    #[must_use]
    pub fn is_in(&self, pool: &str) -> bool {
        self.segments.iter().all(|pools| pools.iter().map(Pool::to_string).eq([pool]))
    }

    fn of(key: String, is_current: bool, found: &FoundBlob) -> Self {
        let pools = |segment: &Segment| {
            let places = segment.chunks.iter().filter(|chunk| chunk.cells > 0).filter_map(|chunk| chunk.place);
            let node_at = |at: cairn_proto::records::ChunkPlace| {
                found.node(at.node).filter(|node| node.incarnation == at.incarnation)
            };
            places.filter_map(node_at).map(|node| node.pool).collect()
        };
        Self { key, id: found.blob().id, is_current, segments: found.segments().iter().map(pools).collect() }
    }
}

/// The rules of a cluster, and its blobs at about the same time.
#[derive(Debug)]
pub struct PoolAudit {
    /// The rules, with the figures that the masters reported before the blobs were read.
    pub listed: wire::ListPlacementRulesResponse,
    /// All files, versions and upload parts.
    pub blobs: Vec<PlacedBlob>,
}

impl PoolAudit {
    /// Reads the cluster of the comma-separated `masters`, which must need no credentials.
    ///
    /// # Panics
    /// Panics if the masters send an invalid id.
    pub fn read(masters: &str) -> Result<Self, String> {
        let options = ClientOptions::new(masters.split(',').map(str::to_owned).collect(), "audit");
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|it| it.to_string())?;
        let read = runtime.block_on(async {
            let client = Client::open(options).await?;
            let audit = Box::pin(Self::read_with(&client)).await;
            client.close().await;
            audit
        });
        read.map_err(|error: ClientError| error.to_string())
    }

    async fn read_with(client: &Client) -> Result<Self, ClientError> {
        let (listed, mut entries, mut blobs) = (client.placement_rules().await?, Vec::new(), Vec::new());
        for pattern in ["*".to_owned(), format!("{}*", UploadKey::PARTS)] {
            let mut after = None;
            loop {
                let page = client.list(&pattern, after.as_ref(), PAGE_KEYS).await?;
                entries.extend(page.keys.into_iter().map(|(key, entry)| (key.to_string(), true, entry)));
                after = page.continue_after;
                if after.is_none() {
                    break;
                }
            }
        }
        let mut request = wire::ListFormerBlobsRequest { pattern: "*".to_owned(), ..Default::default() };
        loop {
            let page = client.list_former_blobs(request.clone()).await?;
            for wire::FormerBlob { id, key, size_bytes } in page.blobs {
                let (blob, attributes) = (BlobId::from_wire(&id).expect("the id is valid"), Attributes::default());
                entries.push((
                    key,
                    false,
                    KeyEntry { blob, serial: 0, size_bytes, attributes, file: 0, grown_since: 0 },
                ));
            }
            request.start_after = page.continue_after;
            if request.start_after.is_empty() {
                break;
            }
        }
        for (key, is_current, entry) in entries.into_iter().filter(|(.., entry)| entry.size_bytes > 0) {
            blobs.extend(client.look_up_blob(entry).await?.map(|found| PlacedBlob::of(key, is_current, &found)));
        }
        Ok(Self { listed, blobs })
    }

    /// Fails if a segment spans pools, or a rule with `only` has a blob outside its pool.
    pub fn check_borders(&self) -> Result<(), String> {
        self.check("spans pools", |blob, _| blob.segments.iter().all(|pools| pools.len() <= 1))?;
        self.check("is outside its only pool", |blob, rule| rule.is_none_or(|it| !it.only || blob.is_in(&it.pool)))
    }

    /// Fails unless the masters report nothing to move, and every file is in its pool. All periods must have ended.
    pub fn check_settled(&self) -> Result<(), String> {
        let of_rules = self.listed.rules.iter().map(|rule| &rule.misplaced);
        if of_rules.chain([&self.listed.misplaced_without_rule]).flatten().any(|it| it.files > 0 || it.is_searching) {
            return Err(format!("files have yet to move: {:?}", self.listed));
        }
        self.check_borders()?;
        self.check("is not in the pool of its rule", |blob, rule| {
            let pool = rule.filter(|rule| rule.period_ms == 0).map_or("default", |rule| &rule.pool);
            let is_placed = |pools: &BTreeSet<Pool>| pools.iter().all(|own| own.to_string() == pool);
            !blob.is_current || UploadKey::parse(&blob.key).is_some() || blob.segments.iter().all(is_placed)
        })
    }

    fn check(
        &self,
        fault: &str,
        holds: impl Fn(&PlacedBlob, Option<&wire::PlacementRule>) -> bool,
    ) -> Result<(), String> {
        let rules = || self.listed.rules.iter().filter_map(|status| status.rule.as_ref());
        let wrong = self.blobs.iter().find(|blob| !holds(blob, rules().rfind(|it| blob.key.starts_with(&it.prefix))));
        wrong.map_or(Ok(()), |blob| Err(format!("a blob {fault}: {blob:?}; {:?}", self.listed)))
    }
}
