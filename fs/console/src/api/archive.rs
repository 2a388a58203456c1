//! Downloads a selection as a ZIP, which is written while it is sent.

use std::sync::Arc;
use std::{io, mem};

use bytes::Bytes;
use cairn_client::{BlobReader, KeyView, Point};
use cairn_proto::records::{Key, KeyEntry};
use cairn_proto::security::Right;
use cairn_s3::for_console::Body;
use cairn_undo::key_streams::is_marker;
use crc_fast::{CrcAlgorithm, Digest};
use futures_util::{future, stream};
use http::HeaderValue;
use http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_SECURITY_POLICY};
use http_body::Frame;
use http_body_util::StreamBody;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::archive_plan::{Plan, Selection};
use super::content::{READ_BYTES, REVALIDATION_INTERVAL, TICKET_LIFETIME};
use crate::call::{Call, Shared, User, Visit};
use crate::clock::{now_ms, whole_ms};
use crate::error::{Code, Error, Result};
use crate::points::At;
use crate::reply::{self, Reply};
use crate::token::Purpose;
use crate::zip;

/// Number of files that are looked up together, and whose first bytes are then fetched together.
const OPEN_FILES: usize = 32;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    directory: String,
    names: Vec<String>,
    at: Option<String>,
    #[serde(default)]
    inexact: bool,
    /// Whether the names are results of a search, and so paths of any depth.
    #[serde(default)]
    found: bool,
}

/// Plans the archive, so that the page can explain a failure, and returns its link.
pub(crate) async fn issue_ticket(Call { shared, user, mut input, .. }: Call) -> Reply {
    let Wanted { directory, names, at, inexact, found } = input.document().await?;
    let selection = Selection::new(&directory, &names, at, inexact, found)?;
    let view = user.view(selection.start(), &At::parse(selection.at.as_deref())?).await?;
    let plan = Plan::read(&shared, &user, &view, &selection).await?;
    let mut sources = plan.sources.iter().filter(|(key, _)| !is_marker(key));
    if let Some((key, _)) = sources.find(|(key, _)| !user.account.expects(Right::Read, key.as_str())) {
        return Err(Code::Denied.because(format!("your access key cannot read {:?}; select other files", key.as_str())));
    }
    let expires_at_ms = user.expires_at_ms.min(now_ms() + whole_ms(TICKET_LIFETIME));
    Ok(reply::json(&json!({
        "url": format!("api/archive?ticket={}", user.account.sign(Purpose::Download, expires_at_ms, selection)),
        "renamed": plan.renamed,
    })))
}

/// Sends the archive of a ticket. The masters check the rights again.
pub(crate) async fn send(visit: Visit) -> Reply {
    let [ticket] = visit.input.parameters(["ticket"])?;
    let ticket = ticket.unwrap_or_default();
    let (account, claims) =
        visit.shared.accounts.check_token::<Selection>(&visit.visitor, Purpose::Download, &ticket).await?;
    let Call { shared, visitor, user, .. } = visit.signed_in(account, claims.expires_at_ms);
    // A session can hold only one state.
    let user = User { client: Arc::new(shared.clients.separate(user.delegation, None)), ..user };
    let (selection, requester) = (claims.subject, visitor.requester(Some(user.account.id)));
    let view = requester.attribute(held_view(&user, &selection)).await?;
    let plan = requester.attribute(Plan::read(&shared, &user, &view, &selection)).await?;
    let name = format!("{}.zip", utf8_percent_encode(selection.title(), NON_ALPHANUMERIC));
    let fields = [
        (CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{name}")),
        (CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'; frame-ancestors 'none'".to_owned()),
        // By this a browser notices an interruption, also behind a proxy that ends the response cleanly.
        (CONTENT_LENGTH, zip::length_of(&plan.members).to_string()),
    ];
    let (sender, mut pieces) = mpsc::channel(1);
    cairn_proto::spawn(async move {
        let mut output = Output { sender: &sender, pending: Vec::new(), sent_bytes: 0 };
        let result = tokio::select! {
            result = requester.attribute(Box::pin(write(&view, &plan, &mut output))) => result,
            error = end_of_account(&shared, &user) => Err(error),
            () = sender.closed() => Ok(()),
        };
        if let Err(error) = result
            && sender.send(Err(io::Error::other(error.message.clone()))).await.is_ok()
        {
            tracing::warn!(why = error.message, "a download of a ZIP from the console was interrupted");
        }
    });
    let body = StreamBody::new(stream::poll_fn(move |context| pieces.poll_recv(context)));
    let mut response = reply::typed("application/octet-stream", Body::http_body_unsync(body));
    let ascii = |text| HeaderValue::try_from(text).expect("the text is printable ASCII");
    response.headers_mut().extend(fields.into_iter().map(|(name, text)| (name, ascii(text))));
    Ok(response)
}

/// Returns a state that later writes do not change, if the user's session can hold one.
async fn held_view(user: &User, selection: &Selection) -> Result<KeyView> {
    let (start, at) = (selection.start(), At::parse(selection.at.as_deref())?);
    let view = user.view(start, &at).await?;
    let may_hold = [Right::List, Right::Read].into_iter().all(|right| user.account.expects(right, start));
    if !may_hold || matches!(at, At::Past(Point::Snapshot(_))) {
        return Ok(view);
    }
    // Files must stay readable when the masters accept no change. `open` notices one that has changed.
    let held = view.hold(start).await.inspect_err(|error| tracing::debug!(%error, "cannot hold the state of a ZIP"));
    Ok(held.ok().flatten().unwrap_or(view))
}

async fn end_of_account(shared: &Shared, user: &User) -> Error {
    loop {
        sleep(REVALIDATION_INTERVAL).await;
        if shared.accounts.has_ended(&user.account).await {
            return Code::SignedOut.because("the access key was disabled, or its secret was replaced");
        }
    }
}

/// The body of the response.
struct Output<'a> {
    sender: &'a mpsc::Sender<io::Result<Frame<Bytes>>>,
    pending: Vec<u8>,
    sent_bytes: u64,
}

impl Output<'_> {
    fn offset(&self) -> u64 {
        self.sent_bytes + self.pending.len() as u64
    }

    /// Sends the pending bytes if there are at least `least_bytes`, and waits while the browser is behind.
    async fn flush(&mut self, least_bytes: usize) -> Result<()> {
        if self.pending.len() < least_bytes {
            return Ok(());
        }
        self.sent_bytes = self.offset();
        let piece = Frame::data(mem::take(&mut self.pending).into());
        self.sender.send(Ok(piece)).await.map_err(|_| Code::Unavailable.because("the download was cancelled"))
    }
}

async fn write(view: &KeyView, plan: &Plan, output: &mut Output<'_>) -> Result<()> {
    let mut places = Vec::with_capacity(plan.members.len());
    for (members, sources) in plan.members.chunks(OPEN_FILES).zip(plan.sources.chunks(OPEN_FILES)) {
        let lookups: Vec<_> = sources.iter().map(|(key, entry)| open(view, key, entry)).collect();
        for (member, reader) in members.iter().zip(view.client().in_batches(future::join_all(lookups)).await) {
            let (reader, offset) = (reader?, output.offset());
            member.put_header(&mut output.pending);
            let crc = if let Some(reader) = reader { copy(&reader, output).await? } else { 0 };
            member.put_trailer(&mut output.pending, crc);
            places.push((crc, offset));
        }
        output.flush(1).await?;
    }
    let start = output.offset();
    for (member, (crc, offset)) in plan.members.iter().zip(places) {
        member.put_record(&mut output.pending, crc, offset);
        output.flush(READ_BYTES).await?;
    }
    let end = output.offset();
    zip::put_end(&mut output.pending, plan.members.len() as u64, start, end);
    output.flush(1).await
}

/// Returns a reader of the contents that were `listed`, or `None` if there are none.
async fn open(view: &KeyView, key: &Key, listed: &KeyEntry) -> Result<Option<BlobReader>> {
    if is_marker(key) || listed.size_bytes == 0 {
        return Ok(None);
    }
    let is_listed = |entry: &KeyEntry| {
        entry.size_bytes == listed.size_bytes && (entry.blob == listed.blob || entry.is_recoding_of(listed))
    };
    let found = view.look_up(key).await?.filter(|found| is_listed(found.entry()));
    let found =
        found.ok_or_else(|| Code::Changed.because(format!("{:?} changed during the download", key.as_str())))?;
    let reader = view.client().reader(Arc::new(found));
    reader.prefetch(READ_BYTES as u64);
    Ok(Some(reader))
}

/// Sends the contents of a file, and returns their checksum.
async fn copy(reader: &BlobReader, output: &mut Output<'_>) -> Result<u32> {
    let (mut crc, mut rest) = (Digest::new(CrcAlgorithm::Crc32IsoHdlc), 0..reader.size_bytes());
    if reader.size_bytes() > READ_BYTES as u64 {
        reader.stream_from(0);
    }
    for offset in (0..reader.size_bytes()).step_by(READ_BYTES) {
        for piece in reader.read_pieces(offset, READ_BYTES).await? {
            crc.update(&piece);
            zip::put_contents(&mut output.pending, &mut rest, &piece);
        }
        output.flush(READ_BYTES).await?;
    }
    Ok(u32::try_from(crc.finalize()).expect("the checksum has 32 bits"))
}
