//! The gateway's data and decisions, without I/O.

pub(super) mod acl;
pub(super) mod body_check;
pub(super) mod checksum;
pub(super) mod conditions;
pub(super) mod cors_rules;
pub(super) mod event;
pub(super) mod lifecycle;
pub(super) mod lock;
pub(super) mod md5;
pub(super) mod names;
pub(super) mod notification;
pub(super) mod object;
pub(super) mod page_format;
pub(super) mod part_sizes;
pub(super) mod policy;
pub(super) mod properties;
pub(super) mod stored_headers;
pub(super) mod tags;
pub(super) mod version;
pub(super) mod xml;
