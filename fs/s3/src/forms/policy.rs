//! The signed policy of a form.

use std::ops::RangeInclusive;

use base64_simd::forgiving_decode_to_vec;
use chrono::{DateTime, Utc};
use s3s::{S3Error, S3Result, s3_error};
use serde::Deserialize;
use serde_json::Value;

use super::multipart::Fields;
use crate::store::SIZE_LIMIT_BYTES;

/// The fields, and the prefixes of fields, that need no condition.
const FREE_FIELDS: [&str; 4] = ["awsaccesskeyid", "policy", "signature", "x-amz-signature"];
const FREE_PREFIXES: [&str; 2] = ["x-ignore-", "x-amz-checksum-"];

#[derive(Debug)]
pub(crate) struct Policy {
    expiration: DateTime<Utc>,
    conditions: Vec<Condition>,
    /// The allowed sizes of the file.
    pub sizes: RangeInclusive<u64>,
}

#[derive(Debug)]
struct Condition {
    field: String,
    text: String,
    is_prefix: bool,
}

impl Policy {
    /// Parses the field `policy`, which is JSON in base64.
    pub(crate) fn parse(encoded: &str) -> S3Result<Self> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Document {
            expiration: String,
            conditions: Vec<Value>,
        }
        let json = forgiving_decode_to_vec(encoded.as_bytes()).map_err(|_| invalid("it is not base64"))?;
        let json = cairn_proto::text::decode(&json).map_err(invalid)?;
        let Document { expiration, conditions } = serde_json::from_str(&json).map_err(invalid)?;
        let expiration = DateTime::parse_from_rfc3339(&expiration).ok().filter(|_| expiration.contains('T'));
        let expiration = expiration.ok_or_else(|| invalid("write the expiration like 2030-01-31T12:00:00Z"))?.to_utc();
        let mut policy = Self { expiration, conditions: Vec::new(), sizes: 0..=SIZE_LIMIT_BYTES };
        for condition in &conditions {
            policy.add(condition).ok_or_else(|| invalid(format!("{condition} is not a condition")))?;
        }
        Ok(policy)
    }

    fn add(&mut self, condition: &Value) -> Option<()> {
        let mut require = |field: &str, value, is_prefix| {
            self.conditions.push(Condition { field: field.to_ascii_lowercase(), text: text(value)?, is_prefix });
            Some(())
        };
        if let Some(pairs) = condition.as_object().filter(|pairs| !pairs.is_empty()) {
            return pairs.iter().try_for_each(|(field, value)| require(field, value, false));
        }
        let [operator, first, second] = condition.as_array()?.as_slice() else { return None };
        match operator.as_str()?.to_ascii_lowercase().as_str() {
            name @ ("eq" | "starts-with") => require(first.as_str()?.strip_prefix('$')?, second, name != "eq"),
            "content-length-range" => {
                let [min, max] = [first, second].map(|size| text(size)?.parse::<u64>().ok());
                self.sizes = min?.max(*self.sizes.start())..=max?.min(*self.sizes.end());
                Some(())
            }
            _ => None,
        }
    }

    /// Fails unless all conditions hold and every field has one. An absent field is empty.
    pub(crate) fn check(&self, fields: &Fields, now: DateTime<Utc>) -> S3Result {
        if now >= self.expiration {
            return Err(s3_error!(AccessDenied, "the form's policy has expired"));
        }
        for Condition { field, text, is_prefix } in &self.conditions {
            let value = fields.get(field).map_or("", String::as_str);
            let holds = match is_prefix {
                false => value == text,
                // A browser obeys the last type of a list.
                true if field == "content-type" => value.split(',').all(|kind| kind.trim().starts_with(text)),
                true => value.starts_with(text),
            };
            if !holds {
                let verb = if *is_prefix { "start with" } else { "be" };
                return Err(s3_error!(AccessDenied, "the policy requires the field {field:?} to {verb} {text:?}"));
            }
        }
        let is_free = |name: &str| FREE_FIELDS.contains(&name) || FREE_PREFIXES.iter().any(|one| name.starts_with(one));
        match fields.keys().find(|name| !is_free(name) && !self.conditions.iter().any(|one| one.field == **name)) {
            Some(name) => Err(s3_error!(AccessDenied, "the policy has no condition for the field {name:?}")),
            None => Ok(()),
        }
    }
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned).or_else(|| value.as_number().map(ToString::to_string))
}

fn invalid(why: impl std::fmt::Display) -> S3Error {
    s3_error!(InvalidPolicyDocument, "the form's policy is not valid: {why}")
}
