use std::sync::Arc;

use cairn_proto::records::DELIMITER;
use cairn_proto::security::{Requester, Right};
use cairn_proto::wire;
use cairn_proto::wire::directories_server::Directories;
use prost::Message;
use tonic::{Request, async_trait};

use super::sender::{has_right, overwrite_audit};
use super::{LeaderService, RpcResult, plain_handlers};
use crate::server::leader_state::LeaderState;

/// The gRPC service for the keys as a tree of directories.
#[async_trait]
impl Directories for LeaderService {
    plain_handlers! {
        follow_key(FollowKeyRequest) -> FollowKeyResponse:
            read |leader, request, rights| leader.blobs.clone().with_rights(rights).follow_key(request).await;
        list_directory(ListDirectoryRequest) -> ListDirectoryResponse:
            read |leader, request| leader.directories.list(request).await;
        touch_directories(TouchDirectoriesRequest) -> DirectoryChangeResponse:
            change_with(request.encoded_len()) |leader, request| leader.directories.touch(request).await;
    }

    async fn find_name(&self, request: Request<wire::FindNameRequest>) -> RpcResult<wire::FindNameResponse> {
        let wire::FindNameRequest { marker, at_index, with_blob, .. } = request.get_ref();
        let right = if *at_index == 0 { Right::List } else { Right::Read };
        let file = marker.strip_suffix(DELIMITER);
        let includes_file = file.is_some_and(|file| has_right(&request, right, file));
        let opened = file.filter(|file| *with_blob && *at_index == 0 && has_right(&request, Right::Read, file));
        let target = opened.map(|file| wire::look_up_request::Target::Key(file.to_owned()));
        let find = |leader: Arc<LeaderState>| async move {
            let mut found = leader.directories.find_name(request.into_inner(), includes_file).await?;
            if target.is_some() && found.file.is_some() && found.directory.is_none() {
                let lookup = wire::LookUpRequest {
                    target,
                    min_applied_index: found.applied_index,
                    reads_pages: true,
                    omits_pages: true,
                    ..Default::default()
                };
                match leader.blobs.look_up(lookup).await {
                    Ok(blob) => found.blob = Some(blob),
                    // The name stays usable. An open repeats the lookup and gets the error.
                    Err(error) => tracing::debug!(%error, "cannot look up the blob of a found name"),
                }
            }
            Ok(found)
        };
        self.gate.read(find).await
    }

    async fn remove_directory(
        &self,
        request: Request<wire::RemoveDirectoryRequest>,
    ) -> RpcResult<wire::DirectoryChangeResponse> {
        let (by, request) = (Requester::of(&request), request.into_inner());
        self.gate.change(|leader| async move { leader.directories.remove(&by, request).await }).await
    }

    async fn rename_directory(
        &self,
        request: Request<wire::RenameDirectoryRequest>,
    ) -> RpcResult<wire::DirectoryChangeResponse> {
        let may_replace = has_right(&request, Right::Delete, &request.get_ref().to);
        let audit = overwrite_audit(&request, "RenameDirectory", !may_replace && !request.get_ref().no_replace);
        let (by, mut request) = (Requester::of(&request), request.into_inner());
        request.no_replace |= !may_replace;
        let rename = |leader: Arc<LeaderState>| async move {
            let (from, to) = (request.from.clone(), request.to.clone());
            leader
                .reservations
                .follow_rename(&from, &to, leader.directories.rename(&by, request))
                .await
                .inspect_err(audit)
        };
        self.gate.change(rename).await
    }
}
