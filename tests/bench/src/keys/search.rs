//! Compares the time of a search with that of listing its keys.

use std::fmt::Write;
use std::process::Command;
use std::time::Instant;

use cairn_tests::binary::profile_directory;
use cairn_tests::numbered_keys::for_each;
use cairn_tests::{ClusterOptions, DevCluster};

use super::KeysError;

const FILES_PER_DIRECTORY: u32 = 1000;
/// Number of times that each command runs. The median is reported.
const ROUNDS: usize = 3;

/// Fills a new dev cluster with `keys` empty files, and returns a Markdown table with the time of each command.
pub fn measure_search(keys: u32) -> Result<String, KeysError> {
    let parent = profile_directory().join("clusters");
    std::fs::create_dir_all(&parent)?;
    let cluster = DevCluster::start(ClusterOptions::default().nodes(1).layout("1+0").inside(&parent));
    for_each(&cluster.addresses(), 0..keys, |client, number| async move {
        client.blobs().put(&format!("{}/key-{number:08}", number / FILES_PER_DIRECTORY), "").await.map(drop)
    })?;
    let (matches, directories) = (keys.div_ceil(1000), keys.div_ceil(FILES_PER_DIRECTORY));
    let commands = [
        ("cairn ls", keys),
        ("cairn ls -l", keys),
        ("cairn find --type f", keys),
        ("cairn find --iname KEY*000 --size -1", matches),
        ("cairn find --changed-since now", 0),
        ("cairn du --depth 1", directories + 2),
        ("find -iname KEY*000", matches),
        ("find -iname KEY*000 -size -1", matches),
    ];
    let mut times = commands.map(|_| Vec::new());
    for round in 0..ROUNDS {
        for (index, (line, expected)) in commands.into_iter().enumerate() {
            let words: Vec<&str> = line.split(' ').collect();
            // A new mount has nothing in its caches.
            let mount =
                (words[0] == "find").then(|| cluster.mount_with(&format!("{round}-{index}"), &["-o", "directories"]));
            let mut command = cluster.cairn(&words[1..]);
            if let Some(mount) = &mount {
                command = Command::new("find");
                command.args(&words[1..]).current_dir(mount.path());
            }
            let started = Instant::now();
            let output = command.output()?;
            times[index].push(started.elapsed());
            let lines = String::from_utf8_lossy(&output.stdout).lines().count();
            if !output.status.success() || lines != expected as usize {
                return Err(KeysError::Wrong { listed: format!("{lines} from `{line}`"), keys: expected });
            }
        }
    }
    let seconds = times.map(|mut times| times.select_nth_unstable(ROUNDS / 2).1.as_secs_f64());
    let mut table = format!("| command, with {keys} keys | seconds | over `cairn ls` |\n|---|---:|---:|\n");
    for ((line, _), time) in commands.into_iter().zip(seconds) {
        writeln!(table, "| `{line}` | {time:.2} | {:.2} |", time / seconds[0]).expect("a string accepts all text");
    }
    Ok(table)
}
