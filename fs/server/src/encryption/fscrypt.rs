//! The kernel's fscrypt calls, none of which needs a privilege. The layouts are those of `linux/fscrypt.h`.

use std::fs::File;

use rustix::io::{Errno, Result};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

/// The identifier that the kernel derives from a key. It is not secret.
pub(super) type KeyId = [u8; 16];

pub(super) const MAX_KEY_BYTES: usize = 64;

const SET_POLICY: Opcode = opcode::read::<[u8; 12]>(b'f', 19);
const GET_POLICY: Opcode = opcode::read_write::<[u8; 9]>(b'f', 22);
const ADD_KEY: Opcode = opcode::read_write::<[u8; 80]>(b'f', 23);
const GET_KEY_STATUS: Opcode = opcode::read_write::<KeyStatus>(b'f', 26);

/// Policy version 2, AES-256-XTS for contents, AES-256-CTS for names, and names padded to 32 bytes.
const POLICY_OPTIONS: [u8; 8] = [2, 1, 4, 3, 0, 0, 0, 0];
const SPECIFIED_BY_IDENTIFIER: u32 = 2;
const KEY_PRESENT: u32 = 2;

#[repr(C)]
#[derive(Default)]
struct Policy {
    options: [u8; 8],
    key: KeyId,
}

#[repr(C)]
struct SizedPolicy {
    size_bytes: u64,
    policy: Policy,
}

#[repr(C)]
struct KeySpecifier {
    kind: u32,
    reserved: u32,
    id: KeyId,
    padding: [u8; 16],
}

#[repr(C)]
struct NewKey {
    specifier: KeySpecifier,
    size_bytes: u32,
    reserved: [u32; 9],
    raw: [u8; MAX_KEY_BYTES],
}

#[repr(C)]
struct KeyStatus {
    specifier: KeySpecifier,
    reserved: [u32; 6],
    status: u32,
    details: [u32; 15],
}

fn specifier(id: KeyId) -> KeySpecifier {
    KeySpecifier { kind: SPECIFIED_BY_IDENTIFIER, reserved: 0, id, padding: [0; 16] }
}

/// Adds a key to the file system of `directory` until it is unmounted. Adding it again changes nothing.
pub(super) fn add_key(directory: &File, key: &[u8]) -> Result<KeyId> {
    let mut raw = [0; MAX_KEY_BYTES];
    raw[..key.len()].copy_from_slice(key);
    let size_bytes = u32::try_from(key.len()).expect("the key fits into `raw`");
    let mut argument = NewKey { specifier: specifier(KeyId::default()), size_bytes, reserved: [0; 9], raw };
    #[allow(unsafe_code)]
    // SAFETY: The argument is a `fscrypt_add_key_arg`, followed by at least `size_bytes` bytes.
    let result = unsafe { ioctl(directory, Updater::<ADD_KEY, _>::new(&mut argument)) };
    result.map(|()| argument.specifier.id)
}

/// Returns whether any process has added the key `id` to the file system of `directory`.
pub(super) fn has_key(directory: &File, id: KeyId) -> Result<bool> {
    let mut argument = KeyStatus { specifier: specifier(id), reserved: [0; 6], status: 0, details: [0; 15] };
    #[allow(unsafe_code)]
    // SAFETY: The argument is a `fscrypt_get_key_status_arg`.
    let result = unsafe { ioctl(directory, Updater::<GET_KEY_STATUS, _>::new(&mut argument)) };
    result.map(|()| argument.status == KEY_PRESENT)
}

/// Encrypts an empty directory, and everything that is later created below it.
pub(super) fn set_policy(directory: &File, key: KeyId) -> Result<()> {
    let mut argument = Policy { options: POLICY_OPTIONS, key };
    #[allow(unsafe_code)]
    // SAFETY: The argument is a `fscrypt_policy_v2`, as its first byte declares.
    unsafe {
        ioctl(directory, Updater::<SET_POLICY, _>::new(&mut argument))
    }
}

/// Returns the key that encrypts `directory`, or `None` if it is not encrypted. Works without the key.
pub(super) fn key_of(directory: &File) -> Result<Option<KeyId>> {
    let mut argument = SizedPolicy { size_bytes: size_of::<Policy>() as u64, policy: Policy::default() };
    #[allow(unsafe_code)]
    // SAFETY: The argument is a `fscrypt_get_policy_ex_arg`, and the kernel writes at most `size_bytes` to its policy.
    let result = unsafe { ioctl(directory, Updater::<GET_POLICY, _>::new(&mut argument)) };
    match result {
        Err(errno) if errno == Errno::NODATA || is_unsupported(errno) => Ok(None),
        result => result.map(|()| Some(argument.policy.key)),
    }
}

/// Returns whether an error means that the file system or the kernel lacks fscrypt.
pub(super) fn is_unsupported(errno: Errno) -> bool {
    matches!(errno, Errno::OPNOTSUPP | Errno::NOTTY | Errno::NOSYS)
}
