//! Finds the text, elements and attributes that `s3s` would skip. It would read `<Prefix/>logs/` as a filter for all
//! objects, and `1,000` days as one day.

use quick_xml::events::{BytesStart, Event};

/// Maximum number of nested elements.
const DEPTH_LIMIT: usize = 16;

/// The permitted contents of an element.
#[derive(Debug, Clone, Copy, Default)]
enum Contents {
    /// Text or elements, but not both.
    #[default]
    Either,
    Number,
    /// Elements whose names `s3s` checks.
    Elements,
    Only(&'static [&'static str]),
    /// The elements of a part in a completion.
    Part,
    /// Text that clients copy from a listing of parts. The ETag already identifies the part, and `s3s` refuses it.
    Redundant,
}

impl Contents {
    fn of(element: &str) -> Self {
        match element {
            "Days"
            | "Years"
            | "DaysAfterInitiation"
            | "NoncurrentDays"
            | "NewerNoncurrentVersions"
            | "ObjectSizeGreaterThan"
            | "ObjectSizeLessThan" => Self::Number,
            "Filter" | "And" | "Tag" | "NoncurrentVersionExpiration" | "S3Key" => Self::Elements,
            "NotificationConfiguration" => Self::Only(&[
                "QueueConfiguration",
                "TopicConfiguration",
                "CloudFunctionConfiguration",
                "EventBridgeConfiguration",
            ]),
            "LifecycleConfiguration" | "OwnershipControls" | "ServerSideEncryptionConfiguration" => {
                Self::Only(&["Rule"])
            }
            "Delete" => Self::Only(&["Object", "Quiet"]),
            "AccessControlPolicy" => Self::Only(&["AccessControlList", "Owner"]),
            "AccessControlList" => Self::Only(&["Grant"]),
            "CORSConfiguration" => Self::Only(&["CORSRule"]),
            "CompleteMultipartUpload" => Self::Only(&["Part"]),
            "PublicAccessBlockConfiguration" => {
                Self::Only(&["BlockPublicAcls", "BlockPublicPolicy", "IgnorePublicAcls", "RestrictPublicBuckets"])
            }
            "Part" => Self::Part,
            "VersioningConfiguration" => Self::Only(&["Status", "MfaDelete"]),
            "ObjectLockConfiguration" => Self::Only(&["ObjectLockEnabled", "Rule"]),
            "Retention" => Self::Only(&["Mode", "RetainUntilDate"]),
            "LegalHold" => Self::Only(&["Status"]),
            "Tagging" => Self::Only(&["TagSet"]),
            "TagSet" => Self::Only(&["Tag"]),
            _ => Self::Either,
        }
    }
}

/// Checks the events of one document, in order.
#[derive(Debug, Default)]
pub(super) struct StructureCheck {
    current: Contents,
    parents: Vec<Contents>,
    /// Whether the current element has text other than white space.
    has_text: bool,
}

impl StructureCheck {
    /// Fails with the cause if `event` is misplaced. Returns false if it is redundant.
    pub(super) fn check(&mut self, event: &Event<'_>) -> Result<bool, String> {
        match event {
            Event::Start(element) | Event::Empty(element) => self.enter(element)?,
            Event::End(_) => {}
            text => self.add_text(text)?,
        }
        let is_redundant = matches!(self.current, Contents::Redundant);
        if matches!(event, Event::Empty(_) | Event::End(_)) {
            self.leave();
        }
        Ok(!is_redundant)
    }

    fn enter(&mut self, element: &BytesStart<'_>) -> Result<(), String> {
        let name = element.name().into_inner();
        if self.has_text {
            return Err(format!("the text before {name} must be inside an element of its own"));
        }
        if self.parents.len() == DEPTH_LIMIT {
            return Err(format!("at most {DEPTH_LIMIT} elements may be nested"));
        }
        // Only a grantee has an attribute of its own. Those with a colon concern namespaces and schemas.
        let is_neutral = |key: &str| name == "Grantee" || key == "xmlns" || key.contains(':');
        if !element.attributes().with_checks(false).all(|found| found.is_ok_and(|one| is_neutral(one.key.as_ref()))) {
            return Err(format!("{name} may have no attributes; write them as elements"));
        }
        self.parents.push(match self.current {
            Contents::Only(names) if names.contains(&name) => self.current,
            Contents::Only(names) => return Err(format!("expected {}, but found {name}", names.join(" or "))),
            Contents::Redundant => return Err(format!("expected text, but found {name}")),
            Contents::Part => Contents::Part,
            _ => Contents::Elements,
        });
        self.current = match (self.current, name) {
            (Contents::Part, "Size" | "LastModified") => Contents::Redundant,
            _ => Contents::of(name),
        };
        Ok(())
    }

    fn leave(&mut self) {
        (self.current, self.has_text) = (self.parents.pop().unwrap_or_default(), false);
    }

    fn add_text(&mut self, text: &str) -> Result<(), String> {
        let unsigned = text.strip_prefix('-').filter(|_| !self.has_text).unwrap_or(text);
        self.has_text |= !(text.trim_ascii().is_empty() || text == "&#13;");
        match self.current {
            Contents::Number if !unsigned.bytes().all(|byte| byte.is_ascii_digit()) => {
                Err("a number may contain only digits".to_owned())
            }
            Contents::Elements | Contents::Only(_) | Contents::Part if self.has_text => {
                Err(format!("expected an element, but found the text {:.40}", text.trim()))
            }
            _ => Ok(()),
        }
    }
}
