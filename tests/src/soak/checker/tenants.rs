//! Checks that a tenant reads exactly the files under its prefix, and stays within its quota.

use super::Verdict;
use crate::soak::event::{Route, TenantAccess};
use crate::soak::finding::{Finding, FindingKind};
use crate::soak::tenant::Tenant;

/// Reports any wrong result as a finding. No fault permits one.
pub(super) fn check(access: &TenantAccess, verdict: &mut Verdict) {
    let TenantAccess { key, tenant, route, span, succeeded } = access;
    *verdict.comparisons.entry("tenant").or_default() += 1;
    let is_own = key.starts_with(&Tenant(*tenant).key(""));
    let (kind, expected, seen) = match (route, is_own, succeeded) {
        (Route::RenameBeyondQuota, _, true) => (FindingKind::ExceededQuota, "a refusal", "success"),
        (Route::RenameBeyondQuota, _, false) | (_, true, true) | (_, false, false) => return,
        (_, false, true) => (FindingKind::ForeignRead, "a refusal", "the other tenant's data"),
        (_, true, false) => (FindingKind::OwnFileUnreadable, "the tenant's own data", "a refusal or other data"),
    };
    verdict.findings.push(Finding::new(kind, key, *span, expected, format!("{seen}, by {route:?}")).on(*tenant));
}
