//! Generates incompressible test files whose content is determined by a seed.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const BUFFER_BYTES: usize = 1 << 20;
/// Maximum size of a file in a generated tree.
const TREE_FILE_LIMIT_BYTES: u64 = 5_000_000;

/// A BLAKE3 checksum.
pub type Checksum = [u8; 32];

/// A generated file and its expected checksum.
#[derive(Debug, Clone)]
pub struct SourceFile {
    /// The file name, which is also its key in the cluster.
    pub name: String,
    /// The path of the original file.
    pub path: PathBuf,
    /// The BLAKE3 checksum of the content.
    pub sum: Checksum,
}

/// Returns `length` pseudorandom bytes determined by `seed`.
#[must_use]
pub fn random_bytes(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    random_stream(seed).fill(&mut bytes);
    bytes
}

/// Returns an endless pseudorandom stream. In test builds, BLAKE3 is faster than an unoptimized random number
/// generator.
fn random_stream(seed: u64) -> blake3::OutputReader {
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof()
}

/// Writes a file of pseudorandom bytes.
///
/// # Panics
/// Panics if the file cannot be written.
#[must_use]
pub fn random_file(directory: &Path, name: &str, size_bytes: u64, seed: u64) -> SourceFile {
    let path = directory.join(name);
    let sum = write_random(&path, size_bytes, seed)
        .unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
    SourceFile { name: name.to_owned(), path, sum }
}

fn write_random(path: &Path, size_bytes: u64, seed: u64) -> io::Result<Checksum> {
    let mut source = random_stream(seed);
    let mut file = BufWriter::new(File::create_new(path)?);
    let mut hash = blake3::Hasher::new();
    let mut piece = vec![0; BUFFER_BYTES];
    let mut left = size_bytes;
    while left > 0 {
        let length = usize::try_from(left).unwrap_or(BUFFER_BYTES).min(BUFFER_BYTES);
        source.fill(&mut piece[..length]);
        hash.update(&piece[..length]);
        file.write_all(&piece[..length])?;
        left -= length as u64;
    }
    file.flush()?;
    Ok(hash.finalize().into())
}

/// Writes `count` files of 0 B to 5 MB into `directory`. The first sizes are near the boundaries of the default layout.
/// The rest are spread evenly over the orders of magnitude, as in real directory trees.
///
/// # Panics
/// Panics if a file cannot be written.
#[must_use]
pub fn tree(directory: &Path, count: usize, seed: u64) -> Vec<SourceFile> {
    fs::create_dir_all(directory).unwrap_or_else(|error| panic!("cannot create {}: {error}", directory.display()));
    let mut generator = SmallRng::seed_from_u64(seed);
    (0..count)
        .map(|index| {
            let size = boundary_size(index).unwrap_or_else(|| size_of_any_magnitude(&mut generator));
            random_file(directory, &format!("tree-{index:05}.bin"), size, seed + index as u64)
        })
        .collect()
}

fn boundary_size(index: usize) -> Option<u64> {
    const CELL: u64 = 64 << 10;
    const ROW: u64 = 4 * CELL;
    const SIZES: [u64; 12] =
        [0, 1, 4095, 4096, CELL - 1, CELL, CELL + 1, ROW - 1, ROW, ROW + 1, 3 * ROW + 17, TREE_FILE_LIMIT_BYTES];
    SIZES.get(index).copied()
}

fn size_of_any_magnitude(generator: &mut SmallRng) -> u64 {
    let magnitude = generator.random_range(0..7_u32);
    let limit = 10_u64.pow(magnitude + 1).min(TREE_FILE_LIMIT_BYTES);
    generator.random_range(0..=limit)
}

/// Returns the BLAKE3 checksum of a file, reading it sequentially.
pub fn file_checksum(path: &Path) -> io::Result<Checksum> {
    let mut file = File::open(path)?;
    let mut hash = blake3::Hasher::new();
    let mut piece = vec![0; BUFFER_BYTES];
    loop {
        match file.read(&mut piece)? {
            0 => return Ok(hash.finalize().into()),
            length => _ = hash.update(&piece[..length]),
        }
    }
}

/// Returns the BLAKE3 checksum of `bytes`.
#[must_use]
pub fn checksum(bytes: &[u8]) -> Checksum {
    blake3::hash(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::{checksum, file_checksum, random_bytes, random_file, tree};
    use std::fs;

    #[test]
    fn generated_file_matches_its_checksum() {
        let directory = tempfile::tempdir().unwrap();
        let file = random_file(directory.path(), "file", 3 * 1024 * 1024 + 5, 7);
        assert_eq!(file_checksum(&file.path).unwrap(), file.sum);
        assert_eq!(checksum(&fs::read(&file.path).unwrap()), file.sum);
        assert_eq!(fs::metadata(&file.path).unwrap().len(), 3 * 1024 * 1024 + 5);
    }

    #[test]
    fn bytes_are_determined_by_seed() {
        assert_eq!(random_bytes(1, 100), random_bytes(1, 100));
        assert_ne!(random_bytes(1, 100), random_bytes(2, 100));
    }

    #[test]
    fn tree_sizes_range_from_zero_to_five_megabytes() {
        let directory = tempfile::tempdir().unwrap();
        let files = tree(directory.path(), 40, 1);
        let sizes: Vec<u64> = files.iter().map(|file| fs::metadata(&file.path).unwrap().len()).collect();
        assert_eq!(sizes.len(), 40);
        assert_eq!((sizes.iter().min(), sizes.iter().max()), (Some(&0), Some(&5_000_000)));
    }
}
