//! MD5 (RFC 1321), which is the ETag of every object and the largest single cost of a PUT.
//!
//! Each step needs the result of the previous one, so the speed depends only on the instructions between the two. The
//! crate `md-5` leaves their choice and order to the compiler, and takes half as long again.

use std::hint::black_box;

const BLOCK_BYTES: usize = 64;
/// The last block ends with the length of the message.
const LENGTH_BYTES: usize = 8;

/// The constant of each step: the first 32 bits of the sine of its number.
#[rustfmt::skip]
static SINES: [u32; 64] = [
    0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee, 0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501,
    0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be, 0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821,
    0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa, 0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8,
    0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed, 0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a,
    0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c, 0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70,
    0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05, 0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665,
    0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039, 0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1,
    0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1, 0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391,
];

/// An incremental MD5 hash.
pub(crate) struct Md5 {
    state: [u32; 4],
    /// The bytes after the last whole block.
    partial: Vec<u8>,
    length_bytes: u64,
}

impl Md5 {
    pub(crate) const fn new() -> Self {
        Self { state: [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476], partial: Vec::new(), length_bytes: 0 }
    }

    /// Returns the hash of `bytes`.
    pub(crate) fn checksum(bytes: &[u8]) -> [u8; 16] {
        let mut md5 = Self::new();
        md5.update(bytes);
        md5.finalize()
    }

    pub(crate) fn update(&mut self, mut bytes: &[u8]) {
        self.length_bytes = self.length_bytes.wrapping_add(bytes.len() as u64);
        if !self.partial.is_empty() {
            let (missing, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.partial.len()));
            self.partial.extend_from_slice(missing);
            let Some(block) = self.partial.first_chunk() else { return };
            compress(&mut self.state, &[*block]);
            self.partial.clear();
            bytes = rest;
        }
        let (blocks, rest) = bytes.as_chunks();
        compress(&mut self.state, blocks);
        self.partial.extend_from_slice(rest);
    }

    pub(crate) fn finalize(self) -> [u8; 16] {
        let Self { mut state, partial: mut last, length_bytes } = self;
        last.push(0x80);
        last.resize((last.len() + LENGTH_BYTES).next_multiple_of(BLOCK_BYTES) - LENGTH_BYTES, 0);
        last.extend(length_bytes.wrapping_mul(8).to_le_bytes());
        compress(&mut state, last.as_chunks().0);
        let mut hash = [0; 16];
        hash.copy_from_slice(state.map(u32::to_le_bytes).as_flattened());
        hash
    }
}

/// Adds `blocks` to `state`. The variables have the names that the RFC gives them.
#[allow(clippy::many_single_char_names)]
fn compress(state: &mut [u32; 4], blocks: &[[u8; BLOCK_BYTES]]) {
    // The compiler would add a known constant last, after the previous step's result instead of before it.
    let sines = black_box(&SINES);
    let [mut a, mut b, mut c, mut d] = *state;
    for block in blocks {
        let (words, before) = (block.as_chunks::<4>().0, [a, b, c, d]);
        // `b` is the previous step's result. `$early` does not depend on it, and `$late` as little as possible.
        macro_rules! step {
            ($step:expr, $word:expr, $bits:literal, $early:expr, $late:expr) => {
                let word = u32::from_le_bytes(words[$word % 16]);
                let sum = opaque(a.wrapping_add(word).wrapping_add(sines[$step]).wrapping_add($early));
                (a, b, c, d) = (d, rotate::<$bits>(sum.wrapping_add($late)).wrapping_add(b), b, c);
            };
        }
        // Step i of a round reads the word `$first + i * $stride`.
        macro_rules! round {
            ($round:literal, $first:literal, $stride:literal, [$($bits:literal),*], $early:expr, $late:expr) => {
                round!(@steps $round, $first, $stride, $early, $late,
                    [0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15], [$($bits)* $($bits)* $($bits)* $($bits)*]);
            };
            (@steps $round:literal, $first:literal, $stride:literal, $early:expr, $late:expr,
                [$($index:literal)*], [$($bits:literal)*]) => {
                $(step!($round * 16 + $index, $first + $index * $stride, $bits, $early, $late);)*
            };
        }
        round!(0, 0, 1, [7, 12, 17, 22], 0, (opaque(c ^ d) & b) ^ d);
        // The two terms have no bit in common, so their sum equals their union.
        round!(1, 1, 5, [5, 9, 14, 20], c & !d, b & d);
        round!(2, 5, 3, [4, 11, 16, 23], 0, opaque(c ^ d) ^ b);
        round!(3, 0, 7, [6, 10, 15, 21], 0, (opaque(!d) | b) ^ c);
        (a, b) = (a.wrapping_add(before[0]), b.wrapping_add(before[1]));
        (c, d) = (c.wrapping_add(before[2]), d.wrapping_add(before[3]));
    }
    *state = [a, b, c, d];
}

/// Returns `value`. The compiler cannot merge its computation with that of its users.
#[allow(clippy::inline_always, unsafe_code, unused_mut)]
#[inline(always)]
fn opaque(mut value: u32) -> u32 {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: the template has no instruction.
    unsafe {
        std::arch::asm!("/* {:e} */", inout(reg) value, options(pure, nomem, nostack, preserves_flags));
    }
    value
}

/// Rotates `value` to the left. For x86-64-v2 the compiler emits `shld`, which is slower than `rol` on current CPUs.
#[allow(clippy::inline_always, unsafe_code)]
#[inline(always)]
fn rotate<const BITS: u32>(mut value: u32) -> u32 {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: the instruction changes only its operand and the flags.
    unsafe {
        std::arch::asm!("rol {:e}, {}", inout(reg) value, const BITS, options(pure, nomem, nostack));
    }
    #[cfg(not(target_arch = "x86_64"))]
    {
        value = value.rotate_left(BITS);
    }
    value
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use s3s::crypto::Checksum as _;

    use super::{BLOCK_BYTES, Md5};

    #[test]
    fn md5_matches_the_examples_of_the_rfc() {
        let digits = "1234567890".repeat(8);
        for (text, expected) in [
            ("", "d41d8cd98f00b204e9800998ecf8427e"),
            ("abc", "900150983cd24fb0d6963f7d28e17f72"),
            (digits.as_str(), "57edf4a22be3c955ac49da2e2107b67a"),
        ] {
            assert_eq!(format!("{:032x}", u128::from_be_bytes(Md5::checksum(text.as_bytes()))), expected);
        }
    }

    #[test]
    fn md5_matches_the_library_at_every_length_and_split() {
        let mut random = StdRng::seed_from_u64(1321);
        for length in (0..=4 * BLOCK_BYTES).chain([1 << 20]) {
            let mut bytes = vec![0_u8; length];
            random.fill(&mut bytes[..]);
            let expected = s3s::crypto::Md5::checksum(&bytes);
            for piece_bytes in [1, 7, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES + 5, usize::MAX] {
                let mut md5 = Md5::new();
                bytes.chunks(piece_bytes).for_each(|piece| md5.update(piece));
                assert_eq!(md5.finalize(), expected, "{length} bytes in pieces of {piece_bytes}");
            }
        }
    }
}
