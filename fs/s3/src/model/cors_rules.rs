//! The rules that allow pages of other origins to use a bucket.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
};
use http::{HeaderMap, HeaderName};
use s3s::dto::CORSRule;
use s3s::{S3Result, s3_error};

const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];
/// Maximum number of rules of a bucket, as in S3.
const RULES_LIMIT: usize = 100;

/// Returns the rule that allows `origins` to send any request and to read all headers.
pub(crate) fn default_rule(origins: &[String]) -> CORSRule {
    CORSRule {
        allowed_origins: origins.to_vec(),
        allowed_methods: METHODS.map(str::to_owned).into(),
        allowed_headers: Some(vec!["*".to_owned()]),
        // Browsers ignore `*` in a request with cookies.
        expose_headers: Some(["ETag", "Location", "*"].map(str::to_owned).into()),
        ..CORSRule::default()
    }
}

pub(crate) fn validate(rules: &[CORSRule]) -> S3Result {
    if rules.len() > RULES_LIMIT {
        return Err(s3_error!(InvalidRequest, "a bucket may have at most {RULES_LIMIT} CORS rules"));
    }
    for rule in rules {
        if let Some(method) = rule.allowed_methods.iter().find(|method| !METHODS.contains(&method.as_str())) {
            return Err(s3_error!(InvalidRequest, "a CORS rule cannot allow {method:?}; use one of {METHODS:?}"));
        }
        let mut patterns = rule.allowed_origins.iter().chain(rule.allowed_headers.iter().flatten());
        if let Some(pattern) = patterns.find(|pattern| pattern.matches('*').count() > 1) {
            return Err(s3_error!(InvalidRequest, "{pattern:?} may have at most one wildcard"));
        }
        if let Some(name) = rule.expose_headers.iter().flatten().find(|name| HeaderName::try_from(*name).is_err()) {
            return Err(s3_error!(InvalidRequest, "{name:?} is not the name of a header"));
        }
    }
    Ok(())
}

/// Returns the response headers from the first rule that allows a request. `headers` is a list of names with commas.
pub(crate) fn permission(rules: &[CORSRule], origin: &str, method: &str, headers: &str) -> Option<HeaderMap> {
    let names = headers.split(',').map(str::trim).filter(|name| !name.is_empty());
    let rule = rules.iter().find(|rule| {
        any_matches(&rule.allowed_origins, origin)
            && rule.allowed_methods.iter().any(|allowed| allowed == method)
            && names.clone().all(|name| any_matches(rule.allowed_headers.as_deref().unwrap_or_default(), name))
    })?;
    let is_for_all = rule.allowed_origins.iter().any(|allowed| allowed == "*");
    let (origin, credentials) = if is_for_all { ("*", "") } else { (origin, "true") };
    let values = [
        (ACCESS_CONTROL_ALLOW_ORIGIN, origin.to_owned()),
        (ACCESS_CONTROL_ALLOW_CREDENTIALS, credentials.to_owned()),
        (ACCESS_CONTROL_ALLOW_METHODS, rule.allowed_methods.join(", ")),
        (ACCESS_CONTROL_ALLOW_HEADERS, headers.to_owned()),
        (ACCESS_CONTROL_EXPOSE_HEADERS, rule.expose_headers.as_deref().unwrap_or_default().join(", ")),
        (ACCESS_CONTROL_MAX_AGE, rule.max_age_seconds.map_or_default(|seconds| seconds.to_string())),
    ];
    let values = values.into_iter().filter(|(_, value)| !value.is_empty());
    values.map(|(name, value)| Some((name, value.try_into().ok()?))).collect()
}

fn any_matches(patterns: &[String], text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).any(|pattern| match pattern.split_once('*') {
        Some((start, end)) => text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == text,
    })
}
