//! The conditions of `cairn find` that a listing decides, and the formats of their values.

use std::cmp::Ordering;
use std::time::{Duration, SystemTime};

use cairn_client::search::Found;
use cairn_client::{Attributes, FileKind, UserAttributeName};
use cairn_proto::records::{DEFAULT_OWNER, DELIMITER, Pattern, USER_ATTRIBUTE_PREFIX};
use nix::unistd::{Group, User};

/// The extended attributes in which the S3 gateway stores an object's tags and headers, one in each line.
const TAGS: &str = "user.s3.tags";
const HEADERS: &str = "user.s3.headers";
const METADATA_PREFIX: &str = "x-amz-meta-";
const DAY: Duration = Duration::from_hours(24);
const MINUTE: Duration = Duration::from_mins(1);

/// A time in nanoseconds since 1970.
pub(super) type Nanoseconds = i128;

#[derive(Debug, Clone)]
pub(super) enum Condition {
    Name(Pattern),
    Path(Pattern),
    /// The letters of the accepted types.
    Type(String),
    Size {
        count: Count,
        unit_bytes: u64,
    },
    AgeInDays(Count),
    AgeInMinutes(Count),
    Modified(Ordering, Nanoseconds),
    User(u32),
    Group(u32),
    Attribute(UserAttributeName, Option<String>),
    /// A line of the attribute starts with the text. With `true`, it equals the text.
    Line(UserAttributeName, String, bool),
}

/// A number with a comparison: `+N` is more, `-N` is less, and `N` is equal.
#[derive(Debug, Clone, Copy)]
pub(super) struct Count(Ordering, u64);

/// The facts about the caller on which conditions depend.
#[derive(Debug, Clone, Copy)]
pub(super) struct Caller {
    pub(super) now: Nanoseconds,
    /// A file without an owner belongs to the user who mounts it.
    pub(super) uid: u32,
    pub(super) gid: u32,
}

pub(super) fn nanoseconds(time: SystemTime) -> Nanoseconds {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or_else(|before| -span(before.duration()), span)
}

pub(super) fn span(duration: Duration) -> Nanoseconds {
    duration.as_nanos().cast_signed()
}

pub(super) fn modified(attributes: &Attributes) -> Nanoseconds {
    Nanoseconds::from(attributes.mtime_seconds) * 1_000_000_000 + Nanoseconds::from(attributes.mtime_nanoseconds)
}

/// Returns the letter of `--type`.
pub(super) fn type_of(found: &Found) -> char {
    match found.entry.map(|stamped| stamped.entry.attributes.kind()) {
        _ if found.is_directory() => 'd',
        Some(FileKind::Symlink) => 'l',
        Some(FileKind::Fifo) => 'p',
        Some(FileKind::Socket) => 's',
        _ => 'f',
    }
}

impl Count {
    fn parse(text: &str) -> Option<Self> {
        let signed = |sign, order| Some((order, text.strip_prefix(sign)?));
        let (order, digits) =
            signed('+', Ordering::Greater).or(signed('-', Ordering::Less)).unwrap_or((Ordering::Equal, text));
        Some(Self(order, digits.parse().ok().filter(|_| !digits.starts_with('+'))?))
    }

    fn accepts(self, number: i128) -> bool {
        number.cmp(&self.1.into()) == self.0
    }
}

impl Condition {
    pub(super) fn needs_user_attributes(&self) -> bool {
        matches!(self, Self::Attribute(..) | Self::Line(..))
    }

    /// Returns whether the key of `found` alone decides the condition.
    pub(super) fn follows_from_key(&self, found: &Found) -> bool {
        matches!(self, Self::Name(_) | Self::Path(_)) || (matches!(self, Self::Type(_)) && found.is_directory())
    }

    /// Returns whether the condition holds for `found`, whose path is shown as `path`.
    pub(super) fn holds(&self, found: &Found, path: &str, caller: &Caller) -> bool {
        let entry = found.entry.as_ref().map(|stamped| &stamped.entry);
        let owner = |id: Option<u32>, own| id.filter(|id| *id != DEFAULT_OWNER).unwrap_or(own);
        let time = || entry.map(|entry| modified(&entry.attributes));
        let age = || time().map(|time| caller.now - time);
        match self {
            Self::Name(pattern) => pattern.matches(found.name()),
            Self::Path(pattern) => pattern.matches(path),
            Self::Type(letters) => letters.contains(type_of(found)),
            Self::Size { count, unit_bytes } => {
                count.accepts(entry.map_or(0, |entry| entry.size_bytes).div_ceil(*unit_bytes).into())
            }
            Self::AgeInDays(count) => age().is_some_and(|age| count.accepts(age.div_euclid(span(DAY)))),
            // GNU find rounds the minutes up, but compares `-N` with the exact age.
            Self::AgeInMinutes(count) => {
                age().is_some_and(|age| count.accepts(age.div_euclid(span(MINUTE)) + i128::from(count.0.is_ge())))
            }
            Self::Modified(order, limit) => time().is_some_and(|time| time.cmp(limit) == *order),
            Self::User(uid) => owner(entry.map(|entry| entry.attributes.uid), caller.uid) == *uid,
            Self::Group(gid) => owner(entry.map(|entry| entry.attributes.gid), caller.gid) == *gid,
            Self::Attribute(name, wanted) => (found.user_attributes.get(name))
                .is_some_and(|value| wanted.as_ref().is_none_or(|wanted| value == wanted.as_bytes())),
            // A write outside S3 keeps the attribute, but removes the ETag. The headers then describe former contents.
            Self::Line(name, ..)
                if name.as_bytes() == HEADERS.as_bytes() && found.entry.is_none_or(|it| it.etag.is_none()) =>
            {
                false
            }
            Self::Line(name, start, is_whole) => found.user_attributes.get(name).is_some_and(|value| {
                let mut rests = value.split(|byte| *byte == b'\n').filter_map(|it| it.strip_prefix(start.as_bytes()));
                rests.any(|rest| rest.is_empty() || !is_whole)
            }),
        }
    }
}

fn parse_pattern(text: &str, ignores_case: bool) -> Result<Pattern, String> {
    Pattern::of_find(text, ignores_case).map_err(|error| error.to_string())
}

fn name_pattern(text: &str, ignores_case: bool) -> Result<Condition, String> {
    if text.contains(DELIMITER) && !text.contains('[') {
        return Err("a name has no /; to match the whole key, write: --path '*/2026/*.jpg'".to_owned());
    }
    parse_pattern(text, ignores_case).map(Condition::Name)
}

pub(super) fn name(text: &str) -> Result<Condition, String> {
    name_pattern(text, false)
}

pub(super) fn name_in_any_case(text: &str) -> Result<Condition, String> {
    name_pattern(text, true)
}

pub(super) fn path(text: &str) -> Result<Condition, String> {
    parse_pattern(text, false).map(Condition::Path)
}

pub(super) fn path_in_any_case(text: &str) -> Result<Condition, String> {
    parse_pattern(text, true).map(Condition::Path)
}

pub(super) fn types(text: &str) -> Result<Condition, &'static str> {
    let is_valid = text.split(',').all(|letter| letter.len() == 1 && "fdlpsbc".contains(letter));
    let error = "the types are f (file), d (directory), l (symbolic link), p (FIFO) and s (socket), as in: --type f,l";
    is_valid.then(|| Condition::Type(text.to_owned())).ok_or(error)
}

pub(super) fn size(text: &str) -> Result<Condition, &'static str> {
    let units = [('c', 1), ('w', 2), ('b', 512), ('k', 1 << 10), ('M', 1 << 20), ('G', 1 << 30)];
    let with_unit = units.into_iter().find_map(|(unit, bytes)| Some((text.strip_suffix(unit)?, bytes)));
    let (number, unit_bytes) = with_unit.unwrap_or((text, 512));
    Count::parse(number).map(|count| Condition::Size { count, unit_bytes }).ok_or(
        "a size is a whole number with the unit c (bytes), k, M or G, after + for more or - for less, as in: --size \
         +10M",
    )
}

pub(super) fn days(text: &str) -> Result<Condition, &'static str> {
    let error = "an age is a whole number of days, after + for more or - for less, as in: --mtime -7";
    Count::parse(text).map(Condition::AgeInDays).ok_or(error)
}

pub(super) fn minutes(text: &str) -> Result<Condition, &'static str> {
    let error = "an age is a whole number of minutes, after + for more or - for less, as in: --mmin -30";
    Count::parse(text).map(Condition::AgeInMinutes).ok_or(error)
}

pub(super) fn user(text: &str) -> Result<Condition, String> {
    let named = User::from_name(text).map_err(|error| format!("cannot look up the user: {error}"))?;
    let uid = named.map(|user| user.uid.as_raw()).or_else(|| text.parse().ok());
    uid.map(Condition::User).ok_or_else(|| "this host has no such user; write a number, as in: --user 1000".to_owned())
}

pub(super) fn group(text: &str) -> Result<Condition, String> {
    let named = Group::from_name(text).map_err(|error| format!("cannot look up the group: {error}"))?;
    let gid = named.map(|group| group.gid.as_raw()).or_else(|| text.parse().ok());
    gid.map(Condition::Group)
        .ok_or_else(|| "this host has no such group; write a number, as in: --group 100".to_owned())
}

fn name_and_value<'a>(text: &'a str, example: &str) -> Result<(&'a str, Option<&'a str>), String> {
    let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
    if name.is_empty() { Err(format!("the name is missing; write: {example}")) } else { Ok((name, value)) }
}

fn line(attribute: &str, start: &str, value: Option<&str>) -> Condition {
    let attribute = attribute.as_bytes().try_into().expect("the name is a constant");
    Condition::Line(attribute, format!("{start}{}", value.unwrap_or_default()), value.is_some())
}

pub(super) fn tag(text: &str) -> Result<Condition, String> {
    let (name, value) = name_and_value(text, "--tag album=2026")?;
    Ok(line(TAGS, &format!("{name}\t"), value))
}

pub(super) fn metadata(text: &str) -> Result<Condition, String> {
    let (name, value) = name_and_value(text, "--metadata camera=X100")?;
    let name = name.to_ascii_lowercase();
    Ok(line(HEADERS, &format!("{METADATA_PREFIX}{}: ", name.strip_prefix(METADATA_PREFIX).unwrap_or(&name)), value))
}

pub(super) fn attribute(text: &str) -> Result<Condition, String> {
    let (name, value) = name_and_value(text, "--attribute user.color=red")?;
    let name = format!("{USER_ATTRIBUTE_PREFIX}{}", name.strip_prefix(USER_ATTRIBUTE_PREFIX).unwrap_or(name));
    let name = name.as_bytes().try_into().map_err(|error| format!("{error}, as in: --attribute user.color=red"))?;
    Ok(Condition::Attribute(name, value.map(str::to_owned)))
}
