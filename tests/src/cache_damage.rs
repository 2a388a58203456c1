//! Damages the files of disk caches.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Returns all files below `directory`, which may change meanwhile.
#[must_use]
pub fn files_below(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// Damages each file below `directory` with `probability`, and returns the number of damaged files. The kinds of damage
/// take turns: a flipped bit, a page of zeros, a truncation, the contents of another file, and a deletion.
#[must_use]
pub fn damage(directory: &Path, probability: f64, seed: u64) -> usize {
    let (files, mut random, mut damaged) = (files_below(directory), StdRng::seed_from_u64(seed), 0);
    for (path, other) in files.iter().zip(files.iter().cycle().skip(1)) {
        // The cache may have evicted the file.
        if random.random_bool(probability) && damage_file(path, other, seed + damaged as u64, &mut random).is_ok() {
            damaged += 1;
        }
    }
    damaged
}

fn damage_file(path: &Path, other: &Path, turn: u64, random: &mut StdRng) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let offset = random.random_range(0..file.metadata()?.len().max(1));
    match turn % 5 {
        0 => {
            let mut byte = [0_u8];
            file.read_exact_at(&mut byte, offset)?;
            file.write_all_at(&[byte[0] ^ 1], offset)
        }
        1 => file.write_all_at(&[0; 4096], offset),
        2 => file.set_len(offset),
        3 => file.write_all_at(&fs::read(other)?, 0),
        _ => fs::remove_file(path),
    }
}
