use std::fs;
use std::process::Command;

use cairn_tests::binary::cairn_binary;
use serde::Serialize;

use super::peer::PeerScript;
use super::system::System;
use super::system_error::SystemError;

/// The hardware and software of a benchmark run. Results from different machines are not comparable.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Machine {
    /// Date of the run, in UTC.
    pub date: String,
    /// Number and model of the CPUs.
    pub processors: String,
    /// Memory in GiB.
    pub memory_gib: u64,
    /// Kernel release.
    pub kernel: String,
    /// Version string of each measured system.
    pub versions: Vec<String>,
}

impl Machine {
    /// Describes the local machine. The peers must already be installed.
    pub(super) fn detect(scripts: &[PeerScript]) -> Result<Self, SystemError> {
        let mut versions = vec![command_output(Command::new(cairn_binary()).arg("--version"))];
        for script in scripts {
            versions.push(script.run("version")?.trim().to_owned());
        }
        let processor_file = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        Ok(Self {
            date: command_output(Command::new("date").args(["--utc", "+%Y-%m-%d"])),
            processors: processors(&processor_file),
            memory_gib: memory_gib(&fs::read_to_string("/proc/meminfo").unwrap_or_default()),
            kernel: command_output(Command::new("uname").arg("-r")),
            versions,
        })
    }

    /// Returns a one-line description for the report.
    pub fn line(&self) -> String {
        let Self { date, processors, memory_gib, kernel, versions } = self;
        format!("{date}; {processors}, {memory_gib} GiB, Linux {kernel}; {}", versions.join(", "))
    }
}

fn command_output(command: &mut Command) -> String {
    let output = command.output().map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    output.unwrap_or_else(|error| error.to_string())
}

fn processors(file: &str) -> String {
    let names: Vec<&str> = file
        .lines()
        .filter_map(|line| line.strip_prefix("model name")?.split_once(": "))
        .map(|(_, name)| name)
        .collect();
    format!("{} x {}", names.len(), names.first().unwrap_or(&"unknown CPU"))
}

fn memory_gib(file: &str) -> u64 {
    let line = file.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    kib.unwrap_or(0) >> 20
}

/// Returns the control scripts of the peers among `systems`.
pub(super) fn scripts(systems: &[System], work_directory: &std::path::Path) -> Vec<PeerScript> {
    systems.iter().filter(|system| system.is_peer()).map(|system| PeerScript::new(*system, work_directory)).collect()
}

#[cfg(test)]
mod tests {
    use super::{memory_gib, processors};

    #[test]
    fn parses_cpu_count_and_model() {
        let file = "processor\t: 0\nmodel name\t: Test CPU\nprocessor\t: 1\nmodel name\t: Test CPU\n";
        assert_eq!(processors(file), "2 x Test CPU");
        assert_eq!(processors(""), "0 x unknown CPU");
    }

    #[test]
    fn parses_total_memory_in_gib() {
        assert_eq!(memory_gib("MemTotal:       24621312 kB\nMemFree: 1 kB\n"), 23);
        assert_eq!(memory_gib(""), 0);
    }
}
