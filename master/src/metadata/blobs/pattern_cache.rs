use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};

use cairn_proto::records::{InvalidPattern, Pattern};
use lru::LruCache;
use parking_lot::Mutex;

/// Maximum number of patterns that [`cached_pattern`] keeps.
const CACHED_PATTERNS_LIMIT: NonZeroUsize = NonZeroUsize::new(256).expect("not 0");

/// Parses the pattern of a queue. Compiling one costs more than the commit that it examines.
pub(crate) fn cached_pattern(text: &str) -> Result<Arc<Pattern>, InvalidPattern> {
    static CACHE: LazyLock<Mutex<LruCache<String, Arc<Pattern>>>> =
        LazyLock::new(|| Mutex::new(LruCache::new(CACHED_PATTERNS_LIMIT)));
    CACHE.lock().try_get_or_insert_ref(text, || Pattern::new(text).map(Arc::new)).cloned()
}
