use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use cairn_proto::records::{USER_ATTRIBUTE_PREFIX, UserAttributeChange, UserAttributeName, UserAttributes};
use fuser::{Errno, INodeNo, ReplyEmpty, ReplyXattr};
use nix::libc::{XATTR_CREATE, XATTR_REPLACE};
use tokio::time::Instant;

use super::Adapter;
use super::replies::{errno, reply_empty};
use crate::filesystem::{EXTENDED_ATTRIBUTES, FileSystemOptions, FsError};
use crate::fuse::metrics::record_request;

const UNSUPPORTED: FsError = FsError::Unsupported { what: "this extended attribute" };

/// The kinds of attribute names.
enum AttributeName {
    /// One of `user.cairn.*`, which describe the file's blob.
    Computed(&'static str),
    /// A name that this mount stores.
    Stored(UserAttributeName),
    /// A name in the namespace `user` that cannot be stored.
    Invalid,
    /// A name in another namespace, or any other name if the mount stores none.
    Unsupported,
}

/// Handlers for extended attributes. If these are disabled, the mount replies ENOSYS once and the kernel stops sending
/// requests to read them.
impl Adapter {
    pub(super) fn extended_attribute(&self, inode: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        let stores = self.files.options.user_attributes;
        if !self.shows_extended_attributes && !stores {
            return reply.error(Errno::ENOSYS);
        }
        let (files, file) = (self.files.clone(), self.nodes.inode(inode));
        match self.classify(name) {
            AttributeName::Computed(name) if self.shows_extended_attributes => {
                let operation = async move { files.extended_attribute(file, name).await.map(Bytes::from) };
                self.runner.run(Self::on_inode("getxattr", inode), operation, move |value| respond(value, size, reply));
            }
            AttributeName::Stored(name) => {
                let operation =
                    async move { files.user_attributes(file).await?.get(&name).cloned().ok_or(FsError::NoAttribute) };
                self.runner.run(Self::on_inode("getxattr", inode), operation, move |value| respond(value, size, reply));
            }
            AttributeName::Unsupported if stores => respond(answer_now("getxattr", Err(UNSUPPORTED)), size, reply),
            _ => respond(answer_now("getxattr", Err(FsError::NoAttribute)), size, reply),
        }
    }

    pub(super) fn extended_attribute_names(&self, inode: INodeNo, size: u32, reply: ReplyXattr) {
        let FileSystemOptions { user_attributes, directories, .. } = self.files.options;
        if !self.shows_extended_attributes && !user_attributes {
            return reply.error(Errno::ENOSYS);
        }
        let (files, file) = (self.files.clone(), self.nodes.inode(inode));
        // Programs that copy trees would try to set every listed attribute on the copy.
        let lists_computed = self.shows_extended_attributes && !directories;
        let operation = async move {
            let stored = if user_attributes { Some(files.user_attributes(file).await?) } else { None };
            let stored = stored.iter().flat_map(UserAttributes::iter).map(|(name, _)| name.as_bytes());
            let computed = if lists_computed { files.computed_attribute_names(file) } else { Vec::new() };
            let names =
                computed.into_iter().map(str::as_bytes).chain(stored.filter(|name| computed_name(name).is_none()));
            Ok(names.flat_map(|name| name.iter().copied().chain([0])).collect())
        };
        self.runner.run(Self::on_inode("listxattr", inode), operation, move |names| respond(names, size, reply));
    }

    pub(super) fn set_extended_attribute(
        &self,
        target: (INodeNo, u32),
        name: &OsStr,
        value: &[u8],
        flags: i32,
        reply: ReplyEmpty,
    ) {
        let value = Bytes::copy_from_slice(value);
        let change = match (self.classify(name), flags) {
            (AttributeName::Stored(name), 0) => Ok(UserAttributeChange::Set(name, value)),
            (AttributeName::Stored(name), XATTR_CREATE) => Ok(UserAttributeChange::Create(name, value)),
            (AttributeName::Stored(name), XATTR_REPLACE) => Ok(UserAttributeChange::Replace(name, value)),
            (AttributeName::Stored(_) | AttributeName::Invalid, _) => {
                Err(FsError::InvalidArgument { why: "invalid name or flags of an extended attribute" })
            }
            (AttributeName::Computed(_) | AttributeName::Unsupported, _) => Err(UNSUPPORTED),
        };
        match change {
            Ok(change) => self.change_extended_attributes("setxattr", target, change, reply),
            Err(error) => reply_empty(answer_now("setxattr", Err(error)), reply),
        }
    }

    pub(super) fn remove_extended_attribute(&self, target: (INodeNo, u32), name: &OsStr, reply: ReplyEmpty) {
        let result = match self.classify(name) {
            AttributeName::Stored(name) => {
                return self.change_extended_attributes(
                    "removexattr",
                    target,
                    UserAttributeChange::Remove(name),
                    reply,
                );
            }
            // `rsync -X` removes every listed attribute that the source lacks, and fails if it cannot.
            AttributeName::Computed(_) if self.shows_extended_attributes => Ok(()),
            AttributeName::Invalid => Err(FsError::NoAttribute),
            AttributeName::Computed(_) | AttributeName::Unsupported => Err(UNSUPPORTED),
        };
        reply_empty(answer_now("removexattr", result), reply);
    }

    fn change_extended_attributes(
        &self,
        operation: &'static str,
        (inode, caller): (INodeNo, u32),
        change: UserAttributeChange,
        reply: ReplyEmpty,
    ) {
        let (files, file) = (self.files.clone(), self.nodes.inode(inode));
        let changed = async move { files.change_user_attributes_with_links((file, caller), &change).await };
        self.run_empty(Self::on_inode(operation, inode).changing(caller, None), changed, reply);
    }

    fn classify(&self, name: &OsStr) -> AttributeName {
        let name = name.as_bytes();
        match computed_name(name) {
            Some(computed) => AttributeName::Computed(computed),
            None if self.files.options.user_attributes && name.starts_with(USER_ATTRIBUTE_PREFIX.as_bytes()) => {
                name.try_into().map_or(AttributeName::Invalid, AttributeName::Stored)
            }
            None => AttributeName::Unsupported,
        }
    }
}

fn computed_name(name: &[u8]) -> Option<&'static str> {
    EXTENDED_ATTRIBUTES.into_iter().find(|computed| computed.as_bytes() == name)
}

/// Counts a request that needs no I/O. It is not logged, because programs probe other namespaces for every file.
fn answer_now<T>(operation: &'static str, result: Result<T, FsError>) -> Result<T, FsError> {
    record_request(operation, Instant::now(), &result);
    result
}

/// Replies with `value`, or with its length if `size` is 0.
fn respond(value: Result<Bytes, FsError>, size: u32, reply: ReplyXattr) {
    let value = match value {
        Ok(value) => value,
        Err(error) => return reply.error(errno(&error)),
    };
    let length = u32::try_from(value.len()).expect("attribute names and values are short");
    match size {
        0 => reply.size(length),
        size if size < length => reply.error(Errno::ERANGE),
        _ => reply.data(&value),
    }
}
