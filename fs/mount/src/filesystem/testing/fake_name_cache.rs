use std::future::ready;
use std::path::PathBuf;

use futures_util::future::BoxFuture;

use crate::filesystem::{Inode, Invalidation, NameCache};

/// The notifications that a test observes. Expiries and evictions arrive as invalidations, and the others are ignored.
pub(crate) trait FakeNameCache: Send + Sync {
    fn forget_name(&self, name: &str);
    fn forget(&self, what: Invalidation) -> BoxFuture<'_, ()>;
    fn drop_pages(&self, inode: Inode, from: u64) -> BoxFuture<'_, ()>;
}

impl<T: FakeNameCache> NameCache for T {
    fn forget_name(&self, _parent: Inode, name: &str) {
        FakeNameCache::forget_name(self, name);
    }

    fn forget(&self, what: Invalidation) -> BoxFuture<'_, ()> {
        FakeNameCache::forget(self, what)
    }

    fn expire(&self, what: Invalidation) -> BoxFuture<'_, ()> {
        FakeNameCache::forget(self, what)
    }

    fn expire_name(&self, _parent: Inode, name: &str) {
        FakeNameCache::forget_name(self, name);
    }

    fn is_mount_point(&self, _path: PathBuf) -> BoxFuture<'_, bool> {
        Box::pin(ready(false))
    }

    fn evict(&self, _inode: Inode, _parent: Inode, name: &str) {
        FakeNameCache::forget_name(self, name);
    }

    fn prune(&self, _inodes: Vec<Inode>) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn drop_pages(&self, inode: Inode, from: u64) -> BoxFuture<'_, ()> {
        FakeNameCache::drop_pages(self, inode, from)
    }

    fn flush(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn store_last_byte(&self, _inode: Inode, _offset: u64, _byte: u8) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn raise_length(&self, _inode: Inode, _size_bytes: u64) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }
}
