//! The stored placement rules, and the pools of segments.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{DELIMITER, Pool, SUPPLIED_KEY_PREFIX, Segment, UploadKey};
use cairn_proto::wire;

use crate::state::failure::StateError;
use crate::state::key_rules::KeyRules;
use crate::state::settings_record::whole_ms;
use crate::state::{State, damaged, decode, keys};

/// The state format that pools and placement rules need.
pub(crate) const POOLS_FORMAT: u8 = 11;

/// The prefix of adopted parts that belong to no open upload, followed by the key of their object if that is known.
/// These keys are ordinary, so they never expire.
pub(crate) const RECOVERED_PARTS: &str = ".s3/recovered/";

/// Returns whether `key` holds data for another file, as part of an upload or a recovery. Such data stays in its pool.
pub(crate) fn is_auxiliary(key: &str) -> bool {
    UploadKey::parse(key).is_some() || key.starts_with(RECOVERED_PARTS) || supplied_blob(key).is_some()
}

/// Returns the blob whose lost data is written under `key`, if that is such a key.
pub(crate) fn supplied_blob(key: &str) -> Option<BlobId> {
    key.strip_prefix(SUPPLIED_KEY_PREFIX)?.parse().ok()
}

/// A placement rule. Every command that writes one also writes the key rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule {
    pub prefix: String,
    pub pool: Pool,
    /// The age at which a file moves to the default pool.
    pub period: Option<Duration>,
    /// Whether no contents may be outside the pool. Every rule inside such a rule has it too, and the same pool.
    pub is_only: bool,
    /// The log index at which the rule was last changed.
    pub since_index: u64,
}

impl Rule {
    fn decode(at: &[u8], value: &[u8], since_index: u64) -> Result<Self, StateError> {
        let record: wire::PlacementRule = decode(at, value)?;
        let pool = Pool::from_wire(&record.pool).map_err(|error| damaged(at, &error))?;
        let period = (record.period_ms > 0).then(|| Duration::from_millis(record.period_ms));
        Ok(Self { prefix: record.prefix, pool, period, is_only: record.only, since_index })
    }
}

impl From<&Rule> for wire::PlacementRule {
    fn from(rule: &Rule) -> Self {
        let period_ms = rule.period.map_or(0, whole_ms);
        Self { prefix: rule.prefix.clone(), pool: rule.pool.to_string(), period_ms, only: rule.is_only }
    }
}

/// Returns the id of the upload under whose prefix for parts `key` is. A gateway opens its writes for that prefix itself.
fn upload_of_part(key: &str) -> Option<&str> {
    Some(key.strip_prefix(UploadKey::PARTS)?.split_once(DELIMITER)?.0)
}

impl State<'_> {
    /// Returns the rule with the longest prefix that `key` has. The keys of an upload follow its object.
    pub(crate) fn placement_of(&self, rules: &KeyRules, key: &str) -> Result<Option<Rule>, StateError> {
        self.first_rule(rules.placement_lengths.iter().rev(), key, |_| true)
    }

    /// Returns the outermost rule with `only` that applies to `key`.
    pub(crate) fn border_of(&self, rules: &KeyRules, key: &str) -> Result<Option<Rule>, StateError> {
        if !rules.has_borders {
            return Ok(None);
        }
        self.first_rule(rules.placement_lengths.iter(), key, |rule| rule.is_only)
    }

    fn first_rule<'a>(
        self,
        lengths: impl ExactSizeIterator<Item = &'a u32>,
        key: &str,
        is_wanted: impl Fn(&Rule) -> bool,
    ) -> Result<Option<Rule>, StateError> {
        if lengths.len() == 0 {
            return Ok(None);
        }
        let object = match (UploadKey::parse(key), upload_of_part(key)) {
            (Some(UploadKey::Record { object, .. }), _) => Some(object.to_owned()),
            (_, Some(id)) => self.upload_account(id)?.map(|account| account.object),
            _ => None,
        };
        let key = object.as_deref().or(key.strip_prefix(RECOVERED_PARTS)).unwrap_or(key);
        for prefix in lengths.filter_map(|length| key.get(..*length as usize)) {
            let at = keys::named(keys::PLACEMENT, prefix);
            let rule = self.0.get(&at)?.map(|found| Rule::decode(&at, &found.value, found.version)).transpose()?;
            if rule.as_ref().is_some_and(&is_wanted) {
                return Ok(rule);
            }
        }
        Ok(None)
    }

    /// Returns all rules, in order of their prefixes.
    pub(crate) fn placements(&self) -> Result<Vec<Rule>, StateError> {
        let mut rules = Vec::new();
        self.each(keys::PLACEMENT, |at, found| {
            rules.push(Rule::decode(at, &found.record, found.version)?);
            Ok(())
        })?;
        Ok(rules)
    }

    /// Returns the pools that a rule with `only` names.
    pub(crate) fn confining_pools(&self) -> Result<BTreeSet<Pool>, StateError> {
        let rules = if KeyRules::read(self)?.has_borders { self.placements()? } else { Vec::new() };
        Ok(rules.iter().filter(|rule| rule.is_only).map(|rule| rule.pool).collect())
    }

    /// Returns the shortest prefix of `key` under which all keys have the same rule, or `None` if there is none.
    pub(crate) fn uniform_prefix<'k>(&self, rules: &KeyRules, key: &'k str) -> Result<Option<&'k str>, StateError> {
        if rules.placement_lengths.is_empty() {
            return Ok(Some(""));
        }
        if key.starts_with(UploadKey::ROOT) {
            return Ok(upload_of_part(key).map(|id| &key[..=UploadKey::PARTS.len() + id.len()]));
        }
        let is_uniform = |end: usize| -> Result<bool, StateError> {
            let prefix = &key[..key.ceil_char_boundary(end)];
            let at = keys::named(keys::PLACEMENT, prefix);
            Ok(!UploadKey::ROOT.starts_with(prefix) && self.page(&at, &keys::successor(&at), 1)?.is_empty())
        };
        let (mut low, mut high) = (0, key.len() + 1);
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if is_uniform(middle)? { (low, middle) } else { (middle + 1, high) };
        }
        Ok((low <= key.len()).then(|| &key[..key.ceil_char_boundary(low)]))
    }

    /// Returns the pool of a segment's nodes, or `None` for inline data.
    pub(crate) fn pool_of(&self, segment: &Segment) -> Result<Option<Pool>, StateError> {
        let mut former = None;
        for place in segment.chunks.iter().filter(|_| segment.contents.is_none()).filter_map(|chunk| chunk.place) {
            let Some(node) = self.node(place.node)?.map(|found| found.record) else { continue };
            // A node that has lost its data may have changed its pool since.
            if node.incarnation == place.incarnation {
                return Ok(Some(node.pool));
            }
            former = Some(node.pool);
        }
        Ok(former)
    }
}
