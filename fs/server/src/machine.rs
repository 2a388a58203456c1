//! Identifies the machine, so that the masters notice several hosts on it, as in containers.
//!
//! Serial numbers and `/etc/machine-id` cannot do that: the clones of a virtual machine have equal ones, and the
//! containers of one machine need not. A kernel's boot id is random, and the same in all its namespaces.

use std::{env, fs, io};

use nix::sys::statfs::{PROC_SUPER_MAGIC, statfs};

const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";
/// The variable that names the machine in place of the boot id.
const MACHINE_VARIABLE: &str = "CAIRN_MACHINE";

/// The machine on which this server runs. Each field is empty if it is unknown.
#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) name: String,
    boot_id: String,
}

impl Machine {
    pub(crate) fn identify() -> Self {
        let boot_id = read_boot_id().unwrap_or_else(|error| {
            tracing::info!("cannot identify this machine by {BOOT_ID_FILE}: {error}; {MACHINE_VARIABLE} can name it");
            String::new()
        });
        let named = env::var_os(MACHINE_VARIABLE).filter(|name| !name.is_empty());
        Self { name: named.map_or_else(|| boot_id.clone(), |name| name.to_string_lossy().into_owned()), boot_id }
    }

    /// Makes the kernel's `name` of a device unique. Virtual machines that are named as one machine each have a `vda`.
    pub(crate) fn qualify(&self, name: &str) -> String {
        format!("{}/{name}", self.boot_id)
    }
}

fn read_boot_id() -> io::Result<String> {
    // LXC and systemd-nspawn mount a random id there.
    if statfs(BOOT_ID_FILE)?.filesystem_type() != PROC_SUPER_MAGIC {
        return Err(io::Error::other("the container has replaced it"));
    }
    Ok(fs::read_to_string(BOOT_ID_FILE)?.trim().to_owned())
}
