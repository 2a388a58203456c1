//! The extended attributes of a file, which the masters store in its key's entry.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use super::missing;
use crate::wire::change_user_attributes_request::Change;
use crate::{Refusal, wire};

/// The namespace of all stored extended attributes.
pub const USER_ATTRIBUTE_PREFIX: &str = "user.";
/// Maximum length of a name with its namespace, as on Linux.
pub const USER_ATTRIBUTE_NAME_LIMIT_BYTES: usize = 255;
/// Maximum total length of the names and values of one file.
pub const USER_ATTRIBUTES_LIMIT_BYTES: usize = 4096;

/// The name of an extended attribute: `user.` and a suffix, at most 255 bytes in all, without NUL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserAttributeName(Bytes);

impl UserAttributeName {
    /// Returns the name with its namespace.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<&[u8]> for UserAttributeName {
    type Error = Refusal;

    fn try_from(name: &[u8]) -> Result<Self, Refusal> {
        let has_suffix = name.strip_prefix(USER_ATTRIBUTE_PREFIX.as_bytes()).is_some_and(|suffix| !suffix.is_empty());
        if has_suffix && name.len() <= USER_ATTRIBUTE_NAME_LIMIT_BYTES && !name.contains(&0) {
            return Ok(Self(Bytes::copy_from_slice(name)));
        }
        let why = format!(
            "invalid name of an extended attribute: it must be {USER_ATTRIBUTE_PREFIX:?} and a suffix, at most \
             {USER_ATTRIBUTE_NAME_LIMIT_BYTES} bytes in all, without NUL"
        );
        Err(Refusal::InvalidRequest { why })
    }
}

/// The extended attributes of one file, within [`USER_ATTRIBUTES_LIMIT_BYTES`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UserAttributes(BTreeMap<UserAttributeName, Bytes>);

/// A change to the extended attributes of one file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum UserAttributeChange {
    /// Creates or replaces an attribute.
    Set(UserAttributeName, Bytes),
    /// Creates an attribute that must not exist (`XATTR_CREATE`).
    Create(UserAttributeName, Bytes),
    /// Replaces an attribute that must exist (`XATTR_REPLACE`).
    Replace(UserAttributeName, Bytes),
    /// Removes an attribute that must exist.
    Remove(UserAttributeName),
    /// Replaces all attributes.
    ReplaceAll(UserAttributes),
}

/// The reason why a [`UserAttributeChange`] does not apply to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UserAttributeFault {
    /// The attribute to create exists.
    #[error("the extended attribute already exists")]
    Exists,
    /// The attribute to replace or remove does not exist.
    #[error("the extended attribute does not exist")]
    Missing,
    /// The attributes would exceed [`USER_ATTRIBUTES_LIMIT_BYTES`].
    #[error("the names and values of the file's extended attributes would exceed {USER_ATTRIBUTES_LIMIT_BYTES} bytes")]
    TooLarge,
}

impl UserAttributes {
    /// Returns the value of the attribute `name`.
    #[must_use]
    pub fn get(&self, name: &UserAttributeName) -> Option<&Bytes> {
        self.0.get(name)
    }

    /// Iterates over the attributes in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&UserAttributeName, &Bytes)> {
        self.0.iter()
    }

    /// Returns true if there is no attribute.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the total length of the names and values.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.0.iter().map(|(name, value)| name.0.len() + value.len()).sum()
    }

    /// Returns the attributes with `change` applied.
    pub fn with_change(&self, change: &UserAttributeChange) -> Result<Self, UserAttributeFault> {
        use UserAttributeChange::{Create, Remove, Replace, ReplaceAll, Set};
        let mut changed = self.clone();
        match change {
            Create(name, _) if self.0.contains_key(name) => return Err(UserAttributeFault::Exists),
            Replace(name, _) | Remove(name) if !self.0.contains_key(name) => return Err(UserAttributeFault::Missing),
            Set(name, value) | Create(name, value) | Replace(name, value) => {
                changed.0.insert(name.clone(), value.clone());
            }
            Remove(name) => drop(changed.0.remove(name)),
            ReplaceAll(attributes) => changed.clone_from(attributes),
        }
        if changed.size_bytes() > USER_ATTRIBUTES_LIMIT_BYTES { Err(UserAttributeFault::TooLarge) } else { Ok(changed) }
    }

    /// Returns the attributes with the differences between `base` and `new` applied, or `new` if they would be too large.
    #[must_use]
    pub fn merged(mut self, base: &Self, new: &Self) -> Self {
        self.0.retain(|name, _| new.0.contains_key(name) || !base.0.contains_key(name));
        let changed = new.iter().filter(|(name, value)| base.get(name) != Some(value));
        self.0.extend(changed.map(|(name, value)| (name.clone(), value.clone())));
        if self.size_bytes() > USER_ATTRIBUTES_LIMIT_BYTES { new.clone() } else { self }
    }

    /// Validates and removes the attributes of an entry that is stored or was looked up with the read right.
    pub fn take_from(entry: &mut wire::KeyEntry) -> Result<Self, Refusal> {
        let attributes = Self::decode(&std::mem::take(&mut entry.user_attributes))?;
        if attributes.is_empty() == entry.has_user_attributes {
            return Err(missing("key entry extended attributes"));
        }
        Ok(attributes)
    }

    /// Returns `entry` with these attributes.
    #[must_use]
    pub fn attach_to(&self, entry: wire::KeyEntry) -> wire::KeyEntry {
        wire::KeyEntry { has_user_attributes: !self.is_empty(), user_attributes: self.encode(), ..entry }
    }

    /// Returns the stored form, which is empty if there is no attribute.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        wire::UserAttributes::from(self).encode_to_vec().into()
    }

    /// Decodes and validates the output of [`Self::encode`].
    pub fn decode(stored: &[u8]) -> Result<Self, Refusal> {
        let invalid = |error| Refusal::invalid(format!("cannot decode the extended attributes: {error}"));
        wire::UserAttributes::decode(stored).map_err(invalid)?.try_into()
    }
}

impl TryFrom<wire::UserAttributes> for UserAttributes {
    type Error = Refusal;

    fn try_from(all: wire::UserAttributes) -> Result<Self, Refusal> {
        let invalid = |why: String| Refusal::InvalidRequest { why };
        let size_bytes: usize = all.attributes.iter().map(|one| one.name.len() + one.value.len()).sum();
        if size_bytes > USER_ATTRIBUTES_LIMIT_BYTES {
            return Err(invalid(UserAttributeFault::TooLarge.to_string()));
        }
        let attributes: BTreeMap<_, _> = all.attributes.iter().map(checked).collect::<Result<_, _>>()?;
        if attributes.len() < all.attributes.len() {
            return Err(invalid("two extended attributes have the same name".to_owned()));
        }
        Ok(Self(attributes))
    }
}

impl From<&UserAttributes> for wire::UserAttributes {
    fn from(attributes: &UserAttributes) -> Self {
        Self { attributes: attributes.iter().map(|(name, value)| to_wire(name, value)).collect() }
    }
}

impl TryFrom<Option<Change>> for UserAttributeChange {
    type Error = Refusal;

    fn try_from(change: Option<Change>) -> Result<Self, Refusal> {
        match change.ok_or_else(|| missing("change of extended attributes"))? {
            Change::Set(one) => checked(&one).map(|(name, value)| Self::Set(name, value)),
            Change::Create(one) => checked(&one).map(|(name, value)| Self::Create(name, value)),
            Change::Replace(one) => checked(&one).map(|(name, value)| Self::Replace(name, value)),
            Change::Remove(name) => name.as_ref().try_into().map(Self::Remove),
            Change::ReplaceAll(all) => all.try_into().map(Self::ReplaceAll),
        }
    }
}

impl From<&UserAttributeChange> for Change {
    fn from(change: &UserAttributeChange) -> Self {
        match change {
            UserAttributeChange::Set(name, value) => Self::Set(to_wire(name, value)),
            UserAttributeChange::Create(name, value) => Self::Create(to_wire(name, value)),
            UserAttributeChange::Replace(name, value) => Self::Replace(to_wire(name, value)),
            UserAttributeChange::Remove(name) => Self::Remove(name.0.clone()),
            UserAttributeChange::ReplaceAll(all) => Self::ReplaceAll(all.into()),
        }
    }
}

/// Validates an attribute. Copies it, because a slice would keep the whole message in memory.
fn checked(attribute: &wire::UserAttribute) -> Result<(UserAttributeName, Bytes), Refusal> {
    Ok((attribute.name.as_ref().try_into()?, Bytes::copy_from_slice(&attribute.value)))
}

fn to_wire(name: &UserAttributeName, value: &Bytes) -> wire::UserAttribute {
    wire::UserAttribute { name: name.0.clone(), value: value.clone() }
}

#[cfg(test)]
mod tests {
    use super::UserAttributeChange::{Create, Remove, Replace, Set};
    use super::{USER_ATTRIBUTES_LIMIT_BYTES, UserAttributeFault, UserAttributeName, UserAttributes};
    use crate::wire;

    fn name(text: &str) -> UserAttributeName {
        text.as_bytes().try_into().unwrap()
    }

    #[test]
    fn names_need_the_user_namespace_and_a_suffix() {
        let is_valid = |text: &str| UserAttributeName::try_from(text.as_bytes()).is_ok();
        assert!(is_valid("user.a") && is_valid(&format!("user.{}", "a".repeat(250))));
        for text in ["", "user.", "trusted.a", "user.a\0b", &format!("user.{}", "a".repeat(251))] {
            assert!(!is_valid(text), "{text:?}");
        }
    }

    #[test]
    fn changes_check_existence_and_the_total_size() {
        let (a, b) = (name("user.a"), name("user.b"));
        let full = Create(a.clone(), vec![0; USER_ATTRIBUTES_LIMIT_BYTES - 6].into());
        let full = UserAttributes::default().with_change(&full).unwrap();
        assert_eq!(full.with_change(&Create(a.clone(), "".into())), Err(UserAttributeFault::Exists));
        assert_eq!(full.with_change(&Replace(b.clone(), "".into())), Err(UserAttributeFault::Missing));
        assert_eq!(full.with_change(&Remove(b.clone())), Err(UserAttributeFault::Missing));
        assert_eq!(full.with_change(&Set(b, "".into())), Err(UserAttributeFault::TooLarge));
        assert_eq!(full.with_change(&Replace(a.clone(), "x".into())).unwrap().get(&a).unwrap(), "x");
        assert!(full.with_change(&Remove(a)).unwrap().is_empty());
    }

    #[test]
    fn wire_form_is_validated() {
        let one = |length| wire::UserAttribute { name: "user.a".into(), value: vec![0; length].into() };
        let checked = |attributes| UserAttributes::try_from(wire::UserAttributes { attributes });
        assert!(checked(vec![one(1), one(2)]).is_err() && checked(vec![one(USER_ATTRIBUTES_LIMIT_BYTES)]).is_err());
        let attributes = checked(vec![one(1)]).unwrap();
        let mut entry = attributes.attach_to(wire::KeyEntry::default());
        assert_eq!(UserAttributes::take_from(&mut entry), Ok(attributes));
        assert!(UserAttributes::take_from(&mut entry).is_err(), "an entry without its values must not look empty");
    }
}
