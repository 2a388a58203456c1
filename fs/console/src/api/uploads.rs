//! Uploads. A small file takes one request.
//!
//! Other files go in parts. They have the keys of S3's multipart uploads, so any gateway can continue one, its parts
//! count against the file's quotas, and an abandoned one expires. The masters open those keys to the writers of the
//! file, and delete the parts once the upload has ended.

use std::sync::Arc;

use cairn_client::{
    BlobWriter, Client, ClientError, CommitOptions, CommitTarget, Composition, FoundBlob, NameChange, NameChangeKind,
    Part,
};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{
    AttributeMerge, Attributes, DELIMITER, Key, KeyEntry, Precondition, StampedEntry, UploadKey, Usage, saturated,
};
use cairn_proto::security::Right;
use cairn_s3::for_console::{
    PARTS_LIMIT, layout_for_parts, new_attributes, new_upload_id, part_attributes, part_digest, upload_attributes,
    upload_etag,
};
use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::HeaderValue;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::paths::{self, Directory};
use crate::call::{Call, User};
use crate::clock::{now_ms, time_of};
use crate::error::{Code, Error, Result};
use crate::input::{self, required};
use crate::reply::{self, Reply};
use crate::token;

/// The size of a part, unless a file needs too many. Proxies often limit a request to 100 MB.
const PART_BYTES: u64 = 16 << 20;
/// Parts are multiples of this, so that they consist of whole rows.
const PART_UNIT_BYTES: u64 = 1 << 20;
/// The largest object of S3.
const SIZE_LIMIT_BYTES: u64 = 5 << 40;
/// Maximum number of parts that are looked up at a time.
const CONCURRENT_PARTS: usize = 16;
/// The largest file that one request uploads. The gateway holds it in memory, and nginx accepts it by default.
const WHOLE_LIMIT_BYTES: usize = 1 << 20;
const QUOTA_ADVICE: &str = "have the quota raised, or delete files; unfinished uploads count too";
const VERSIONED_QUOTA_ADVICE: &str = "the bucket keeps deleted and replaced files as versions, which count too; have \
    the quota raised, or destroy versions: cairn versions -r BUCKET lists them, and cairn rm KEY --version-id ID --yes \
    destroys one; unfinished uploads also count";
/// Maximum length of a content type.
const CONTENT_TYPE_LIMIT_BYTES: usize = 255;

/// The facts of an upload, which the page sends back with each request. They need no signature, because the masters
/// check each use, and the record of the upload ties the id to the key.
#[derive(Serialize, Deserialize)]
struct Ticket {
    key: String,
    id: String,
    size: u64,
    /// The blob that the file had at the start.
    replaces: Option<String>,
    /// The innermost directory that had a marker at the start.
    directory: Option<Directory>,
    modified_ms: Option<u64>,
    content_type: Option<String>,
}

struct Upload {
    ticket: Ticket,
    key: Key,
    record: Key,
    replaces: Option<BlobId>,
    content_type: Option<HeaderValue>,
}

impl Upload {
    fn new(ticket: Ticket) -> Result<Self> {
        if ticket.size > SIZE_LIMIT_BYTES {
            return Err(Code::TooLarge.because("the console uploads at most 5 TiB; use cairn put"));
        }
        let (key, replaces) = (input::file_key(&ticket.key)?, input::blob(ticket.replaces.as_deref())?);
        let record = record_of(&key, &ticket.id)?;
        let content_type = ticket.content_type.as_deref().map(parse_content_type).transpose()?;
        Ok(Self { ticket, key, record, replaces, content_type })
    }

    fn parse(text: &str) -> Result<Self> {
        Self::new(token::decode(text).ok_or_else(unknown)?)
    }

    fn part_bytes(&self) -> u64 {
        self.ticket.size.div_ceil(PARTS_LIMIT.into()).next_multiple_of(PART_UNIT_BYTES).max(PART_BYTES)
    }

    fn parts(&self) -> u64 {
        self.ticket.size.div_ceil(self.part_bytes())
    }

    fn offset(&self, number: u64) -> u64 {
        ((number - 1) * self.part_bytes()).min(self.ticket.size)
    }

    fn part(&self, number: u64) -> Key {
        Key::try_from(format!("{}{}/{number:05}", UploadKey::PARTS, self.ticket.id)).expect("the id is validated")
    }

    fn precondition(&self) -> Precondition {
        self.replaces.map_or(Precondition::Absent, Precondition::Blob)
    }

    /// Returns the options of a commit that requires the upload to be open, and first deletes `replaced`.
    fn commit_options(&self, user: &User, replaced: Key) -> CommitOptions {
        let before = vec![NameChange { kind: NameChangeKind::Delete(replaced), file: 0, serial: 0 }];
        CommitOptions { before, required_keys: vec![self.record.clone()], ..user.account.commit_options() }
    }

    /// Fails unless the upload is open. It also shows that the id belongs to the key.
    async fn require_open(&self, client: &Client) -> Result<()> {
        client.view().entry(&self.record).await?.map(drop).ok_or_else(unknown)
    }

    /// Returns the file `current` if this upload has created it. The page repeats a request whose response was lost.
    fn stored(&self, current: Option<StampedEntry>) -> Option<Value> {
        let file = current.filter(|file| file.etag.is_some() && file.etag == upload_etag(&self.ticket.id))?;
        Some(self.describe(&file.entry))
    }

    fn describe(&self, entry: &KeyEntry) -> Value {
        let mut file = reply::file(&self.key, entry);
        file["inside"] = self.ticket.directory.as_ref().map(|it| it.marker.as_str()).into();
        file
    }

    /// Fails if a file has the name, unless the user has agreed to replace the contents `shown`, and may.
    async fn check_replacement(&self, user: &User, shown: Option<&str>) -> Result<()> {
        let Some(blob) = &self.ticket.replaces else { return Ok(()) };
        if shown != Some(blob.as_str()) {
            let error = Code::Exists.because("a file has this name; replace it, or choose another name");
            return Err(Error { blob: Some(blob.clone()), ..error });
        }
        Ok(user.client.check_replace(&self.key, "replace the file").await?)
    }

    /// Fails if the file would exceed a quota. Unlike `check_quotas`, this knows one that is newer than the session.
    async fn check_quotas(&self, user: &User) -> Result<()> {
        let limits = user.client.limits_of(&self.key).await?;
        let kept = limits.kept_by_overwrite.unwrap_or_default();
        let own = Usage {
            bytes: saturated(self.ticket.size) - saturated(limits.key_bytes),
            keys: (!limits.key_exists).into(),
        };
        let growth = own.plus(Usage { bytes: kept.bytes, keys: kept.keys });
        let advice = if limits.kept_by_overwrite.is_some() { VERSIONED_QUOTA_ADVICE } else { QUOTA_ADVICE };
        let checked = limits.quotas.iter().try_for_each(|quota| quota.check(growth));
        checked.map_err(|refusal| Code::NoSpace.because(format!("{refusal}; {advice}")))
    }

    /// Makes `contents` the file, in place of `current`. Creates its missing directories.
    async fn commit(
        &self,
        user: &User,
        current: Option<StampedEntry>,
        contents: Contents,
        mut options: CommitOptions,
    ) -> Result<Value> {
        options.anchoring.excludes_namesake = self.replaces.is_none();
        options.attribute_merge = Some(AttributeMerge::KEEP_ACCESS);
        let may_read = current.is_some() && user.account.expects(Right::Read, self.key.as_str());
        let replaced = if may_read { user.client.view().user_attributes(&self.key).await? } else { None };
        options.user_attributes = upload_attributes(self.content_type.clone(), replaced.as_ref());
        // With an ETag, the properties of the replaced contents would apply to these.
        options.etag = upload_etag(&self.ticket.id).filter(|_| options.user_attributes.is_some());
        let directory = self.ticket.directory.as_ref();
        // If this request has found the file's own directory, it need not look for it again.
        let parent = directory.and_then(|directory| directory.as_parent_of(&self.key));
        let commit = async {
            let modified_ms = self.ticket.modified_ms.unwrap_or_else(now_ms);
            let mut attributes = match parent {
                Some(_) => paths::inherited_from(parent, &self.key, modified_ms),
                None => paths::inherited(user, &self.key, modified_ms).await?,
            };
            // Masters of 0.7.0 ignore the merge.
            if let Some(old) = current.map(|file| file.entry.attributes).filter(Attributes::is_regular) {
                attributes = AttributeMerge::KEEP_ACCESS.apply(old, attributes);
            }
            match directory {
                Some(known) if parent.is_some() => options.required_keys.push(Key::try_from(known.marker.as_str())?),
                // A rename since the first check would have made this request create the directory again.
                Some(earlier) => options.required_keys.push(earlier.require(user).await?),
                None => {}
            }
            let target = CommitTarget { key: self.key.clone(), precondition: self.precondition(), attributes, options };
            let committed = match contents {
                Contents::Shared(composition) => Box::pin(user.client.commit_composition(composition, target)).await,
                Contents::Written(writer) => Box::pin(writer.commit_to(target)).await,
            };
            committed.map_err(|error| self.explain(error))
        };
        let commit = Box::pin(commit);
        let committed = if self.replaces.is_some() || parent.is_some() {
            commit.await?
        } else {
            paths::with_directories(user, &self.key, commit).await?
        };
        Ok(self.describe(&committed.entry))
    }

    fn explain(&self, error: ClientError) -> Error {
        match &error {
            ClientError::KeyNotFound { key } if key == self.record.as_str() => unknown(),
            ClientError::KeyNotFound { key } if key.ends_with(DELIMITER) => paths::directory_is_gone(key),
            ClientError::KeyExists { .. } if self.replaces.is_none() => {
                Code::Changed.because("a file or a directory has this name now; check it, or choose another name")
            }
            ClientError::KeyExists { .. } | ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. } => {
                Code::Changed.because("another writer changed the file during the upload; check it, and upload again")
            }
            _ => error.into(),
        }
    }
}

/// Returns the key of the record of the upload `id` to `key`.
pub(super) fn record_of(key: &Key, id: &str) -> Result<Key> {
    let record = Key::try_from(format!("{}{key}{}{id}", UploadKey::RECORDS, UploadKey::ID_SEPARATOR))
        .map_err(|_| Code::Invalid.because("the path is too long for an upload; upload it under a shorter one"))?;
    let is_valid = UploadKey::parse(record.as_str()) == Some(UploadKey::Record { object: key.as_str(), id });
    if is_valid { Ok(record) } else { Err(unknown()) }
}

fn parse_content_type(text: &str) -> Result<HeaderValue> {
    let value = HeaderValue::from_str(text).ok().filter(|_| (1..=CONTENT_TYPE_LIMIT_BYTES).contains(&text.len()));
    value.ok_or_else(|| Code::Invalid.because("the content type is invalid; send one such as text/html, or none"))
}

fn unknown() -> Error {
    Code::NotFound.because("the upload has ended or expired; upload the file again")
}

fn internal_attributes(key: &Key) -> Attributes {
    new_attributes(key, time_of(now_ms()))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewUpload {
    key: String,
    size: u64,
    /// The contents that the user has agreed to replace.
    replace: Option<String>,
    /// The marker of a directory above the file that the page has seen.
    inside: Option<String>,
    modified_ms: Option<u64>,
    content_type: Option<String>,
}

/// Stores a small file. The page chooses the id, so that it can repeat the request.
pub(crate) async fn put_whole(Call { user, mut input, .. }: Call) -> Reply {
    // The body comes first, because a browser reports an earlier response as a broken connection.
    let bytes = input.bytes(WHOLE_LIMIT_BYTES).await?;
    let [key, id, replace, inside, modified_ms, content_type] =
        input.parameters(["key", "id", "replace", "inside", "modified_ms", "content_type"])?;
    let (key, id, size) = (required("key", key)?, required("id", id)?, bytes.len() as u64);
    let modified_ms = modified_ms.map(|ms| input::parsed("modified_ms", &ms)).transpose()?;
    let file = input::file_key(&key)?;
    let (current, directory) =
        try_join(paths::visible_file(&user, &file), Directory::above(&user, &file, inside.as_deref())).await?;
    let replaces = current.map(|file| file.entry.blob.to_string());
    let upload = Upload::new(Ticket { key, id, size, replaces, directory, modified_ms, content_type })?;
    if let Some(file) = upload.stored(current) {
        return Ok(reply::json(&file));
    }
    upload.check_replacement(&user, replace.as_deref()).await?;
    let store = async {
        let mut writer = Box::new(user.client.writer(file, upload.precondition(), None));
        writer.write(&bytes).await.map_err(|error| upload.explain(error))?;
        upload.commit(&user, current, Contents::Written(writer), user.account.commit_options()).await
    };
    let stored = Box::pin(store).await;
    if stored.as_ref().is_err_and(|error| error.code == Code::NoSpace) {
        // Its advice fits the bucket.
        upload.check_quotas(&user).await?;
    }
    Ok(reply::json(&stored?))
}

/// Starts an upload in parts. Fails now if its completion would fail now, so that no data is sent in vain.
pub(crate) async fn begin(Call { user, mut input, .. }: Call) -> Reply {
    let NewUpload { key, size, replace, inside, modified_ms, content_type } = input.document().await?;
    let file = input::file_key(&key)?;
    let replaces = paths::visible_file(&user, &file).await?.map(|file| file.entry.blob.to_string());
    let directory = Directory::above(&user, &file, inside.as_deref()).await?;
    let upload =
        Upload::new(Ticket { key, id: new_upload_id(), size, replaces, directory, modified_ms, content_type })?;
    upload.check_replacement(&user, replace.as_deref()).await?;
    if upload.replaces.is_none() {
        paths::check(&user, &upload.key).await?;
    }
    upload.check_quotas(&user).await?;
    let (key, precondition, options) = (upload.record.clone(), Precondition::Absent, user.account.commit_options());
    let writer = user.client.writer(key.clone(), precondition, None);
    writer.commit_to(CommitTarget { attributes: internal_attributes(&key), key, precondition, options }).await?;
    let (part_bytes, parts) = (upload.part_bytes(), upload.parts());
    let (inside, upload) = (upload.ticket.directory.as_ref().map(|it| &it.marker), token::encode(&upload.ticket));
    Ok(reply::json(&json!({"upload": upload, "part_bytes": part_bytes, "parts": parts, "inside": inside})))
}

/// Streams the body into a part, which replaces an earlier one with its number.
pub(crate) async fn put_part(Call { user, mut input, .. }: Call) -> Reply {
    let [upload, number] = input.parameters(["upload", "part"])?;
    let upload = Upload::parse(&required("upload", upload)?)?;
    let number: u64 = input::parsed("part", &required("part", number)?)?;
    if !(1..=upload.parts()).contains(&number) {
        return Err(Code::Invalid.because(format!("the upload has {} parts", upload.parts())));
    }
    upload.require_open(&user.client).await?;
    let (offset, layout) = (upload.offset(number), layout_for_parts(user.client.layout_for(&upload.key).await?));
    let size_bytes = upload.offset(number + 1) - offset;
    let wrong_size = || Code::Invalid.because(format!("part {number} must have {size_bytes} bytes"));
    let mut writer = user.client.writer(upload.key.clone(), Precondition::None, Some(layout)).for_offsets([0, offset]);
    while let Some(piece) = input.next_piece().await? {
        if writer.size_bytes() + piece.len() as u64 > size_bytes {
            return Err(wrong_size());
        }
        writer.write(&piece).await.map_err(|error| upload.explain(error))?;
    }
    if writer.size_bytes() != size_bytes {
        return Err(wrong_size());
    }
    let digests = writer.finish_part().await.map_err(|error| upload.explain(error))?;
    let key = upload.part(number);
    let options =
        CommitOptions { user_attributes: Some(part_attributes(digests)), ..upload.commit_options(&user, key.clone()) };
    let target =
        CommitTarget { attributes: internal_attributes(&key), key, precondition: Precondition::Absent, options };
    writer.commit_to(target).await.map_err(|error| upload.explain(error))?;
    Ok(reply::done())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Completion {
    upload: String,
}

/// Joins the parts. One command creates the file and ends the upload.
pub(crate) async fn complete(Call { user, mut input, .. }: Call) -> Reply {
    let upload = Upload::parse(&input.document::<Completion>().await?.upload)?;
    let current = paths::visible(&user, &upload.key).await?;
    if let Some(file) = upload.stored(current) {
        return Ok(reply::json(&file));
    }
    upload.require_open(&user.client).await?;
    if let Some(directory) = &upload.ticket.directory {
        directory.require(&user).await?;
    }
    let contents = Box::pin(join_parts(&user.client, &upload)).await?;
    let options = upload.commit_options(&user, upload.record.clone());
    Ok(reply::json(&Box::pin(upload.commit(&user, current, contents, options)).await?))
}

/// The contents of a completed upload.
enum Contents {
    Shared(Composition),
    Written(Box<BlobWriter>),
}

/// Joins the extents of the parts. Writes their bytes again if the layout has changed during the upload.
async fn join_parts(client: &Client, upload: &Upload) -> Result<Contents> {
    let layout = layout_for_parts(client.layout_for(&upload.key).await?);
    let lookups = stream::iter(1..=upload.parts()).map(|number| async move {
        let (key, offset) = (upload.part(number), upload.offset(number));
        let found =
            client.look_up(&key).await?.filter(|it| it.entry().size_bytes == upload.offset(number + 1) - offset);
        let found = found.ok_or_else(|| Code::Invalid.because(format!("part {number} is missing; send it first")))?;
        let mut part = Part::new(key, found.entry().blob);
        part.digest_at = part_digest(&found, offset, &layout).map(|digest| (offset, digest));
        Ok::<_, Error>((part, Arc::new(found)))
    });
    let (parts, found): (Vec<Part>, Vec<Arc<FoundBlob>>) = lookups.buffered(CONCURRENT_PARTS).try_collect().await?;
    match client.concatenation(&parts, &found).await {
        Err(ClientError::InvalidRequest { why }) => tracing::debug!(why, "copying the parts of an upload"),
        joined => return Ok(Contents::Shared(joined?.adoptable(upload.key.clone(), upload.precondition()))),
    }
    let mut writer = Box::new(client.writer(upload.key.clone(), upload.precondition(), None));
    for part in found {
        writer.write_blob(part).await.map_err(|error| upload.explain(error))?;
    }
    Ok(Contents::Written(writer))
}

/// Deletes an upload. Also succeeds if it has ended.
pub(crate) async fn cancel(Call { user, input, .. }: Call) -> Reply {
    let [upload] = input.parameters(["upload"])?;
    abort(&user, &Upload::parse(&required("upload", upload)?)?.record).await
}

pub(super) async fn abort(user: &User, record: &Key) -> Reply {
    match user.client.delete(record, Precondition::None).await {
        Ok(()) | Err(ClientError::KeyNotFound { .. }) => Ok(reply::done()),
        Err(error) => Err(error.into()),
    }
}
