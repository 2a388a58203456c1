//! Selection of the lists to restore. Each key comes from the newest intact backup whose scope contains it.

use crate::list::reader::ListInfo;
use crate::scope::Scope;

/// The backup lists that one restore reads, newest first.
#[derive(Debug, Default)]
pub(crate) struct RestorePlan {
    pub(crate) sources: Vec<ListInfo>,
    /// Damaged lists that were skipped and may hold newer versions of the selected keys.
    pub(crate) skipped: Vec<ListInfo>,
}

impl RestorePlan {
    /// Builds a plan from `lists`, ordered newest first. Stops at the first intact list that covers `wanted`.
    pub(crate) fn new(lists: impl Iterator<Item = ListInfo>, wanted: &Scope) -> Self {
        let mut plan = Self::default();
        for list in lists {
            let is_superseded = plan.sources.iter().any(|newer| newer.scope().covers(list.scope()));
            // The scope in a damaged list may be wrong, so it cannot be used to rule the list out.
            if is_superseded || (list.damage.is_none() && !list.scope().overlaps(wanted)) {
                continue;
            }
            if list.damage.is_some() {
                plan.skipped.push(list);
                continue;
            }
            let is_last = list.scope().covers(wanted);
            plan.sources.push(list);
            if is_last {
                break;
            }
        }
        plan
    }

    /// Returns true if `sources[index]` is the newest source for `key`: no newer source has `key` in its scope.
    pub(crate) fn is_newest_for(&self, index: usize, key: &str) -> bool {
        !self.sources[..index].iter().any(|newer| newer.scope().contains(key))
    }
}

#[cfg(test)]
mod tests {
    use super::{ListInfo, RestorePlan, Scope};
    use crate::list::format::Header;

    fn prefix(text: &str) -> Scope {
        Scope::Prefix(text.into())
    }

    #[test]
    fn restore_uses_newest_intact_backup_for_each_key() {
        let scopes = [prefix("a/"), prefix("a/b"), prefix("c/"), Scope::All, Scope::All, Scope::All];
        let lists = scopes.into_iter().enumerate().map(|(index, scope)| ListInfo {
            path: index.to_string().into(),
            name: String::new(),
            header: Some(Header::new(String::new(), scope)),
            damage: (index == 3).then(String::new),
            is_partial: false,
        });
        let names = |lists: &[ListInfo]| lists.iter().map(|list| list.path.to_str().unwrap()).collect::<String>();
        for (wanted, sources, skipped) in [
            (Scope::All, "024", "3"),
            (prefix("a"), "04", "3"),
            (prefix("a/b"), "0", ""),
            (Scope::Key("c/1".into()), "2", ""),
            (Scope::Key("d".into()), "4", "3"),
        ] {
            let plan = RestorePlan::new(lists.clone(), &wanted);
            assert_eq!((names(&plan.sources), names(&plan.skipped)), (sources.into(), skipped.into()), "{wanted}");
        }
        let plan = RestorePlan::new(lists, &Scope::All);
        assert!(plan.is_newest_for(0, "a/1") && !plan.is_newest_for(2, "a/1") && plan.is_newest_for(2, "d"));
    }
}
