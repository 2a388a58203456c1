//! CRC32C with the fastest instructions of the CPU.

use crc_fast::{CrcAlgorithm, Digest};

/// The state before the first byte. A checksum is the inverse of the state after the last byte.
pub(super) const INITIAL_STATE: u32 = u32::MAX;

/// Returns the state that follows `state` after `bytes`.
pub(super) fn update(state: u32, bytes: &[u8]) -> u32 {
    // `crc_fast` uses the CRC instructions only together with those for AES, which the Raspberry Pi 4 lacks.
    #[cfg(target_arch = "aarch64")]
    if !std::arch::is_aarch64_feature_detected!("aes")
        && let Some(state) = arm::update(state, bytes)
    {
        return state;
    }
    let mut crc = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, state.into());
    crc.update(bytes);
    u32::try_from(crc.get_state()).expect("a CRC32C has 32 bits")
}

#[cfg(target_arch = "aarch64")]
mod arm {
    use std::arch::aarch64::{__crc32cb, __crc32cd};

    /// Returns the state that follows `state` after `bytes`, or `None` if the CPU has no CRC instructions.
    #[allow(unsafe_code, reason = "the CPU's features are known only at run time")]
    pub(super) fn update(state: u32, bytes: &[u8]) -> Option<u32> {
        // SAFETY: the closure runs only if the CPU has the feature.
        std::arch::is_aarch64_feature_detected!("crc").then(|| unsafe { with_instructions(state, bytes) })
    }

    #[target_feature(enable = "crc")]
    fn with_instructions(state: u32, bytes: &[u8]) -> u32 {
        let (words, tail) = bytes.as_chunks::<8>();
        let mut state = state;
        for word in words {
            state = __crc32cd(state, u64::from_le_bytes(*word));
        }
        for byte in tail {
            state = __crc32cb(state, *byte);
        }
        state
    }

    #[cfg(test)]
    mod tests {
        use crc_fast::{CrcAlgorithm, checksum};

        use super::super::INITIAL_STATE;
        use super::update;

        #[test]
        fn instructions_match_the_library_at_all_short_lengths_and_alignments() {
            let bytes: Vec<u8> = (0..=u8::MAX).map(|number| number.wrapping_mul(167)).collect();
            for start in 0..8 {
                for end in start..=bytes.len() {
                    let state = update(INITIAL_STATE, &bytes[start..end]).expect("the CPU has CRC instructions");
                    assert_eq!(u64::from(!state), checksum(CrcAlgorithm::Crc32Iscsi, &bytes[start..end]));
                }
            }
        }
    }
}
