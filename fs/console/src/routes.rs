//! The table of the routes. The test `console::rights` reads it, and fails for a route that it does not try.

use futures_util::future::BoxFuture;

use crate::api::{
    archive, buckets, content, copy, files, keys, queues, revert, search, session, share, timeline, undo, unfinished,
    uploads,
};
use crate::call::{Call, Visit};
use crate::reply::Reply;

#[derive(Clone, Copy)]
pub(crate) enum Route {
    /// The route takes a secret or a ticket, and checks it itself.
    Open(fn(Visit) -> BoxFuture<'static, Reply>),
    /// The route needs a token.
    SignedIn(fn(Call) -> BoxFuture<'static, Reply>),
}

macro_rules! routes {
    ($($method:literal $path:literal => $kind:ident($handler:path),)+) => {
        pub(crate) fn find(method: &str, path: &str) -> Option<Route> {
            match (method, path.strip_prefix("/api/")?) {
                $(($method, $path) => Some(Route::$kind(|request| Box::pin($handler(request)))),)+
                _ => None,
            }
        }
    };
}

routes! {
    "POST" "session" => Open(session::sign_in),
    "GET" "session" => SignedIn(session::describe),
    "GET" "overview" => SignedIn(session::overview),
    "GET" "files" => SignedIn(files::list),
    "GET" "file" => SignedIn(files::describe),
    "GET" "search" => SignedIn(search::find),
    "GET" "size" => SignedIn(search::sum),
    "POST" "copy" => SignedIn(copy::copy),
    "POST" "directory" => SignedIn(files::create_directory),
    "POST" "rename" => SignedIn(files::rename),
    "POST" "delete" => SignedIn(files::delete),
    "GET" "preview" => SignedIn(content::preview),
    "POST" "download" => SignedIn(content::issue_ticket),
    "GET" "content" => Open(content::send),
    "POST" "archive" => SignedIn(archive::issue_ticket),
    "GET" "archive" => Open(archive::send),
    "POST" "share" => SignedIn(share::create_link),
    "PUT" "file" => SignedIn(uploads::put_whole),
    "POST" "upload" => SignedIn(uploads::begin),
    "PUT" "upload" => SignedIn(uploads::put_part),
    "POST" "upload/complete" => SignedIn(uploads::complete),
    "DELETE" "upload" => SignedIn(uploads::cancel),
    "GET" "uploads" => SignedIn(unfinished::list),
    "DELETE" "uploads" => SignedIn(unfinished::remove),
    "GET" "snapshots" => SignedIn(timeline::snapshots),
    "GET" "versions" => SignedIn(timeline::versions),
    "POST" "restore" => SignedIn(undo::restore),
    "GET" "deletion" => SignedIn(revert::before_deletion),
    "POST" "revert/preview" => SignedIn(revert::preview),
    "POST" "revert" => SignedIn(revert::apply),
    "GET" "changes" => SignedIn(undo::list),
    "POST" "undo/preview" => SignedIn(undo::preview),
    "POST" "undo" => SignedIn(undo::apply),
    "GET" "buckets" => SignedIn(buckets::list),
    "POST" "buckets" => SignedIn(buckets::create),
    "PUT" "bucket/quota" => SignedIn(buckets::set_quota),
    "PUT" "bucket/versioning" => SignedIn(buckets::set_versioning),
    "PUT" "bucket/public" => SignedIn(buckets::set_public),
    "GET" "queues" => SignedIn(queues::list),
    "GET" "queue" => SignedIn(queues::describe),
    "POST" "queue/retry" => SignedIn(queues::retry),
    "GET" "keys" => SignedIn(keys::list),
    "POST" "keys" => SignedIn(keys::create),
    "POST" "key/rotate" => SignedIn(keys::rotate),
    "PUT" "key/disabled" => SignedIn(keys::set_disabled),
}
