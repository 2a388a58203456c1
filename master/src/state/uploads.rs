//! The accounts through which the parts of multipart uploads count against the quotas of their objects.
//!
//! A part's key does not name its object, and one command cannot delete 10,000 parts. So an account has the object and
//! the total size of the parts, and the command that ends the upload refunds that total. An upload that was created
//! before state format 7 has no account, and its parts count like ordinary keys.

use bytes::Bytes;
use cairn_proto::records::{Key, UploadKey, Usage};

use crate::state::failure::{Failure, StateError};
use crate::state::{State, decode, decode_key, encode, keys};
use crate::store::StoreSession;

/// The account of an upload. It exists until the upload has ended and has no parts left.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct UploadAccount {
    /// The key of the future object.
    #[prost(string, tag = "1")]
    pub object: String,
    /// The bytes that count against the object's quotas.
    #[prost(int64, tag = "2")]
    bytes: i64,
    #[prost(bool, tag = "3")]
    has_ended: bool,
}

impl UploadAccount {
    /// Opens an account if `key` is the record of a new upload.
    pub(crate) fn plan_open(session: &mut StoreSession, key: &Key) -> Result<(), Failure> {
        let Some(UploadKey::Record { object, id }) = UploadKey::parse(key.as_str()) else { return Ok(()) };
        let (state, parts) = (State(session), keys::upload_parts(id));
        if state.upload_account(id)?.is_none() && state.page(&parts, &[], 1)?.is_empty() {
            Self { object: object.to_owned(), ..Self::default() }.write(session, id);
        }
        Ok(())
    }

    /// Books a `change` of one of the upload's keys, and returns the change for the object's quotas.
    pub(crate) fn book(&mut self, key: UploadKey<'_>, change: Usage) -> Usage {
        let bytes = match key {
            UploadKey::Part { .. } if !self.has_ended => change.bytes,
            UploadKey::Record { object, .. } if object == self.object && change.keys < 0 => {
                self.has_ended = true;
                -self.bytes
            }
            _ => 0,
        };
        self.bytes = self.bytes.saturating_add(bytes);
        Usage { bytes, keys: 0 }
    }

    pub(crate) fn write(&self, session: &mut StoreSession, id: &str) {
        session.put(keys::upload_account(id), encode(self));
        if self.has_ended {
            session.put(keys::ended_upload(id), Bytes::new());
        }
    }
}

impl State<'_> {
    pub(crate) fn upload_account(&self, id: &str) -> Result<Option<UploadAccount>, StateError> {
        Ok(self.message(&keys::upload_account(id))?.map(|found| found.record))
    }

    /// Returns whether `key` itself counts against the quota for `prefix`, with which it begins. A part that has an
    /// account does so only if the prefix names the keys of uploads.
    pub(crate) fn counts_under(&self, key: &str, prefix: &str) -> Result<bool, StateError> {
        match UploadKey::parse(key) {
            Some(UploadKey::Part { id }) if UploadKey::is_hidden(key, prefix) => Ok(self.upload_account(id)?.is_none()),
            _ => Ok(true),
        }
    }

    /// Returns the bytes in the accounts of all uploads to objects under `prefix`.
    pub(crate) fn upload_bytes_under(&self, prefix: &str) -> Result<i64, StateError> {
        let mut bytes = 0_i64;
        self.each(keys::UPLOAD_ACCOUNTS, |at, found| {
            let account: UploadAccount = decode(at, &found.record)?;
            if account.object.starts_with(prefix) {
                bytes = bytes.saturating_add(account.bytes);
            }
            Ok(())
        })?;
        Ok(bytes)
    }

    /// Returns the bytes in the accounts of the uploads to `key`. A check before the commit must allow for them,
    /// because the write may be the completion that frees them.
    pub(crate) fn upload_bytes_for(&self, key: &str) -> Result<i64, StateError> {
        let (records, mut bytes) = (format!("{}{key}{}", UploadKey::RECORDS, UploadKey::ID_SEPARATOR), 0_i64);
        self.each(&[keys::KEYS, records.as_bytes()].concat(), |at, _| {
            if let Some(UploadKey::Record { id, .. }) = UploadKey::parse(decode_key(at)?) {
                let account = self.upload_account(id)?.filter(|account| account.object == key);
                bytes = bytes.saturating_add(account.map_or(0, |account| account.bytes));
            }
            Ok(())
        })?;
        Ok(bytes)
    }
}
