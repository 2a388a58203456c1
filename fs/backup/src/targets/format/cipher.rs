//! Authenticated encryption. Each message has a key of its own, derived from a random salt, so its nonce can be fixed.
//!
//! An unencrypted target has messages of the same size, with a checksum in place of the salt and zeros for the tag.

use std::borrow::Cow;
use std::sync::Arc;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};

use crate::targets::store::Damage;

const VERSION: u8 = 1;
const ID_BYTES: usize = 8;
/// The size of the version and the key's id before the message of an object.
pub(crate) const HEADER_BYTES: usize = 1 + ID_BYTES;
const SALT_BYTES: usize = 32;
const TAG_BYTES: usize = 16;
/// The number of bytes that a message has besides its contents.
pub(crate) const OVERHEAD_BYTES: usize = SALT_BYTES + TAG_BYTES;

/// One key of a key file.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Key {
    id: [u8; ID_BYTES],
    /// Empty for an unencrypted target, whose id is all zeros.
    secret: Arc<[u8]>,
}

/// The keys of a key file. The first encrypts, and the others only decrypt.
pub(crate) struct Keys(Vec<Key>);

/// The contents of a message after room for its salt, so that sealing copies nothing.
pub(crate) struct Draft(Vec<u8>);

impl Draft {
    pub(crate) fn with_capacity(plain_bytes: usize) -> Self {
        let mut message = Vec::with_capacity(plain_bytes + OVERHEAD_BYTES);
        message.extend_from_slice(&[0; SALT_BYTES]);
        Self(message)
    }

    pub(crate) fn of(plain: &[u8]) -> Self {
        Self([&[0; SALT_BYTES], plain].concat())
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn plain(&self) -> &[u8] {
        &self.0[SALT_BYTES..]
    }
}

impl Key {
    fn new(secret: Vec<u8>) -> Self {
        let mut id = [0; 32];
        let derived = Salt::new(HKDF_SHA256, &[]).extract(&secret);
        derived.expand(&[b"cairn backup key id"], HKDF_SHA256).and_then(|it| it.fill(&mut id)).expect("32 bytes fit");
        Self { id: std::array::from_fn(|index| id[index]), secret: secret.into() }
    }

    fn none() -> Self {
        Self { id: [0; ID_BYTES], secret: Arc::default() }
    }

    pub(crate) fn encrypts(&self) -> bool {
        !self.secret.is_empty()
    }

    fn derive(&self, salt: &[u8]) -> LessSafeKey {
        let derived = Salt::new(HKDF_SHA256, salt).extract(&self.secret);
        LessSafeKey::new(derived.expand(&[b"cairn backup 1"], &AES_256_GCM).expect("32 bytes fit").into())
    }

    /// Returns a message that opens only with the same `context`. An unencrypted one has `checksum` instead.
    fn seal(&self, context: &[u8], checksum: &blake3::Hash, Draft(mut message): Draft) -> Vec<u8> {
        let ((salt, plain), mut tag) = (message.split_at_mut(SALT_BYTES), [0; TAG_BYTES]);
        if self.encrypts() {
            rand::fill(salt);
            let sealed = self.derive(salt).seal_in_place_separate_tag(nonce(), Aad::from(context), plain);
            tag.copy_from_slice(sealed.expect("a message is far below the limit of AES-GCM").as_ref());
        } else {
            salt.copy_from_slice(checksum.as_bytes());
        }
        message.extend_from_slice(&tag);
        // A hole may have ended the piece early, and a pack holds thousands of them.
        message.shrink_to_fit();
        message
    }

    fn decrypt(&self, context: &[u8], message: &[u8]) -> Option<Vec<u8>> {
        let (salt, sealed) = message.split_at_checked(SALT_BYTES)?;
        let mut plain = sealed.to_vec();
        let opened = self.derive(salt).open_in_place(nonce(), Aad::from(context), &mut plain);
        let length = opened.ok()?.len();
        plain.truncate(length);
        Some(plain)
    }

    /// Returns the message of a piece with this `hash`.
    pub(crate) fn seal_piece(&self, hash: &blake3::Hash, draft: Draft) -> Vec<u8> {
        self.seal(hash.as_bytes(), hash, draft)
    }

    pub(crate) fn open_piece<'a>(&self, hash: &blake3::Hash, message: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        if self.encrypts() {
            return self.decrypt(hash.as_bytes(), message).map(Cow::Owned);
        }
        unframe(message, |plain| Some(blake3::hash(plain)).filter(|found| found == hash)).map(Cow::Borrowed)
    }

    /// Seals the contents of the object `name`, after a header that tells a wrong key from damage.
    pub(crate) fn seal_object(&self, name: &str, plain: &[u8]) -> Vec<u8> {
        [&[VERSION][..], &self.id, &self.seal(name.as_bytes(), &checksum(name, plain), Draft::of(plain))].concat()
    }

    fn open_message(&self, name: &str, message: &[u8]) -> Option<Vec<u8>> {
        if self.encrypts() {
            return self.decrypt(name.as_bytes(), message);
        }
        unframe(message, |plain| Some(checksum(name, plain))).map(<[u8]>::to_vec)
    }
}

fn checksum(name: &str, plain: &[u8]) -> blake3::Hash {
    blake3::Hasher::new().update(name.as_bytes()).update(b"\n").update(plain).finalize()
}

/// Returns the contents of an unencrypted message, if `expected` returns its checksum for them.
fn unframe(message: &[u8], expected: impl FnOnce(&[u8]) -> Option<blake3::Hash>) -> Option<&[u8]> {
    let (stored, rest) = message.split_first_chunk::<SALT_BYTES>()?;
    let plain = rest.strip_suffix(&[0; TAG_BYTES]);
    plain.filter(|plain| expected(plain).is_some_and(|hash| hash == *stored))
}

impl Keys {
    pub(crate) fn new(secrets: Vec<Vec<u8>>) -> Self {
        assert!(!secrets.is_empty(), "a key file has a key");
        Self(secrets.into_iter().map(Key::new).collect())
    }

    /// Returns the keys of an unencrypted target.
    pub(crate) fn none() -> Self {
        Self(vec![Key::none()])
    }

    pub(crate) fn first(&self) -> &Key {
        &self.0[0]
    }

    /// Opens the result of [`Key::seal_object`].
    pub(crate) fn open_object(&self, name: &str, object: &[u8]) -> Result<(&Key, Vec<u8>), Damage> {
        let altered = || Damage::Altered(name.to_owned());
        let Some(([VERSION, id @ ..], message)) = object.split_first_chunk::<HEADER_BYTES>() else {
            return Err(altered());
        };
        if let Some(key) = self.0.iter().find(|key| key.id == *id) {
            return Ok((key, key.open_message(name, message).ok_or_else(altered)?));
        }
        Err(match self.first().encrypts() {
            // Only the id is damaged.
            _ if self.0.iter().any(|key| key.open_message(name, message).is_some()) => altered(),
            // Anyone could have written it.
            true if Key::none().open_message(name, message).is_some() => Damage::Unencrypted(name.to_owned()),
            true => Damage::UnknownKey(name.to_owned()),
            false => Damage::Encrypted(name.to_owned()),
        })
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

#[test]
fn object_opens_only_unchanged_under_its_name_and_key() {
    let (old, rotated) = (Keys::new(vec![vec![1; 32]]), Keys::new(vec![vec![2; 64], vec![1; 32]]));
    let object = old.first().seal_object("a", b"text");
    let open = |keys: &Keys, name, object: &[u8]| keys.open_object(name, object).map(|(_, plain)| plain);
    assert_eq!(open(&rotated, "a", &object), Ok(b"text".to_vec()));
    assert_eq!(open(&old, "b", &object), Err(Damage::Altered("b".into())));
    assert_eq!(open(&old, "a", &rotated.first().seal_object("a", b"text")), Err(Damage::UnknownKey("a".into())));
    assert_ne!(old.first().seal_object("a", b"text"), object);
    let (none, plain) = (Keys::none(), Key::none().seal_object("a", b"text"));
    assert_eq!(
        [open(&none, "a", &plain), open(&none, "b", &plain)],
        [Ok(b"text".to_vec()), Err(Damage::Altered("b".into()))]
    );
    assert_eq!(
        [open(&old, "a", &plain), open(&none, "a", &object)],
        [Err(Damage::Unencrypted("a".into())), Err(Damage::Encrypted("a".into()))]
    );
    for (keys, object) in [(old, object), (none, plain)] {
        for position in 0..object.len() {
            let mut flipped = object.clone();
            flipped[position] ^= 1;
            assert_eq!(open(&keys, "a", &flipped), Err(Damage::Altered("a".into())));
            assert_eq!(open(&keys, "a", &object[..position]), Err(Damage::Altered("a".into())));
        }
    }
}
