//! Translates a bucket policy into public grants, and refuses one that they cannot express exactly.

use cairn_proto::records::DELIMITER;
use cairn_proto::wire::{PublicAction, PublicGrant};
use s3s::{S3Error, S3Result, s3_error};
use serde::Deserialize;
use serde_json::{Value, json};

/// Maximum size of a policy, as in S3.
const POLICY_LIMIT_BYTES: usize = 20 << 10;
const ARN_PREFIX: &str = "arn:aws:s3:::";

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Policy {
    version: Option<String>,
    #[serde(rename = "Id", alias = "ID")]
    _id: Option<String>,
    statement: List<Statement>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Statement {
    #[serde(rename = "Sid")]
    _id: Option<String>,
    effect: String,
    principal: Value,
    action: List<String>,
    resource: List<String>,
    #[serde(default)]
    condition: Condition,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Condition {
    string_equals: Option<Prefixes>,
    string_like: Option<Prefixes>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Prefixes {
    #[serde(rename = "s3:prefix")]
    values: List<String>,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "a statement must have Effect, Principal, Action and Resource, and may only add Sid and a Condition \
                 with StringEquals or StringLike on s3:prefix"
)]
enum List<T> {
    Many(Vec<T>),
    One(T),
}

impl<T> List<T> {
    fn items(&self) -> &[T] {
        match self {
            Self::Many(all) => all,
            Self::One(one) => std::slice::from_ref(one),
        }
    }
}

/// Returns the grants of a policy for the bucket with `marker`.
pub(crate) fn public_grants(document: &str, marker: &str) -> S3Result<Vec<PublicGrant>> {
    if document.len() > POLICY_LIMIT_BYTES {
        return Err(malformed("a policy may have at most 20 KiB"));
    }
    let policy: Policy = serde_json::from_str(document).map_err(|error| malformed(&error.to_string()))?;
    if !matches!(policy.version.as_deref(), None | Some("2008-10-17" | "2012-10-17")) {
        return Err(malformed("the Version must be 2012-10-17"));
    }
    let grants = policy.statement.items().iter().map(|statement| statement.grants(marker));
    Ok(grants.collect::<S3Result<Vec<_>>>()?.concat())
}

impl Statement {
    fn grants(&self, marker: &str) -> S3Result<Vec<PublicGrant>> {
        if self.effect != "Allow" || ![json!("*"), json!({"AWS": "*"}), json!({"AWS": ["*"]})].contains(&self.principal)
        {
            return Err(malformed(
                "only the Effect Allow for the Principal * is supported; access keys have their own rights",
            ));
        }
        let (mut names_bucket, mut objects) = (false, Vec::new());
        for resource in self.resource.items() {
            let path = resource.strip_prefix(ARN_PREFIX).unwrap_or_default();
            match path.strip_prefix(marker) {
                Some(pattern) => objects.push(parse_pattern(pattern)?),
                None if Some(path) == marker.strip_suffix(DELIMITER) => names_bucket = true,
                None => return Err(malformed("each Resource must be this bucket or objects in it")),
            }
        }
        let mut actions: Vec<_> = self.action.items().iter().map(|name| name.to_ascii_lowercase()).collect();
        actions.sort_unstable();
        // An object is its only version.
        actions.dedup_by(|next, first| next == first || first == "s3:getobject" && next == "s3:getobjectversion");
        let (prefixes, mut grants) = (self.condition.prefixes()?, Vec::new());
        for name in actions {
            let (action, applies, names) = match (name.as_str(), &prefixes) {
                ("s3:listbucket", Some(prefixes)) => (PublicAction::List, names_bucket, prefixes.as_slice()),
                ("s3:listbucket", None) => (PublicAction::List, names_bucket, EVERYTHING),
                ("s3:getobject", None) => (PublicAction::Read, !objects.is_empty(), objects.as_slice()),
                ("s3:getbucketlocation", None) => (PublicAction::Locate, names_bucket, EVERYTHING),
                (_, Some(_)) => return Err(malformed("only s3:ListBucket may have a Condition")),
                _ => return Err(malformed("only s3:GetObject, s3:ListBucket and s3:GetBucketLocation can be allowed")),
            };
            if !applies {
                return Err(malformed("an Action applies to no Resource of its statement"));
            }
            for &(name, is_exact) in names {
                grants.push(PublicGrant { action: action.into(), prefix: [marker, name].concat(), is_exact });
            }
        }
        Ok(grants)
    }
}

/// The start of a name, and whether it is the whole name.
type Pattern<'a> = (&'a str, bool);
const EVERYTHING: &[Pattern<'_>] = &[("", false)];

impl Condition {
    fn prefixes(&self) -> S3Result<Option<Vec<Pattern<'_>>>> {
        let patterns: S3Result<_> = match (&self.string_equals, &self.string_like) {
            (None, None) => return Ok(None),
            (Some(equal), None) => equal.values.items().iter().map(|text| Ok((literal(text)?, true))).collect(),
            (None, Some(like)) => like.values.items().iter().map(|text| parse_pattern(text)).collect(),
            (Some(_), Some(_)) => Err(malformed("a Condition may have only one operator")),
        };
        patterns.map(Some)
    }
}

fn parse_pattern(text: &str) -> S3Result<Pattern<'_>> {
    let start = literal(text)?.trim_end_matches('*');
    if start.contains(['*', '?']) {
        return Err(malformed("the only supported wildcard is a * at the end"));
    }
    Ok((start, start == text))
}

fn literal(text: &str) -> S3Result<&str> {
    if text.contains("${") { Err(malformed("policy variables are not supported")) } else { Ok(text) }
}

fn malformed(why: &str) -> S3Error {
    s3_error!(MalformedPolicy, "cannot enforce the policy: {why}")
}

#[cfg(test)]
mod tests {
    use super::{PublicAction, json, public_grants};

    #[test]
    fn policy_is_enforced_exactly_or_refused() {
        let resources = ["arn:aws:s3:::b/a/*", "arn:aws:s3:::b/one"];
        let good = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resources});
        let grants = public_grants(&json!({"Statement": good}).to_string(), "b/").unwrap();
        let allows = |key| grants.iter().any(|grant| grant.allows(PublicAction::Read, key));
        assert_eq!(["b/a/x", "b/one", "b/a", "b/one2"].map(allows), [true, true, false, false]);
        for (field, value) in [
            ("Effect", json!("Deny")),
            ("Principal", json!({"AWS": "alice"})),
            ("Action", json!(["s3:GetObject", "s3:PutObject"])),
            ("Action", json!("s3:Get*")),
            ("Action", json!("s3:ListBucket")),
            ("Resource", json!("arn:aws:s3:::b*")),
            ("Resource", json!("arn:aws:s3:::b/*.png")),
            ("Resource", json!("arn:aws:s3:::b/${aws:username}/*")),
            ("NotResource", json!("arn:aws:s3:::b/a/secret")),
            ("Condition", json!({"StringLike": {"aws:Referer": "a"}})),
            ("Condition", json!({"StringLike": {"s3:prefix": "a"}})),
            ("Condition", json!({"Bool": {"aws:SecureTransport": "true"}})),
        ] {
            let mut bad = good.clone();
            bad[field] = value;
            assert!(public_grants(&json!({"Statement": [good, bad]}).to_string(), "b/").is_err(), "{bad}");
        }
    }
}
