//! Deliberate, unrecorded file changes that imitate bugs. Each must produce a finding for its key.

use super::client::{Client, Recorded};
use super::event::{Access, ChangeKind, Outcome, Place};
use super::reader;
use super::worker::CELL_BYTES;
use super::writer::{self, Writer};

/// Stores `bytes` without recording the change.
fn tamper(client: &Client, key: &str, bytes: &[u8]) {
    client.with_file(bytes, |path| client.run(&["put", path, key]).expect_success());
}

pub(super) fn plant(client: &Client) -> Recorded {
    let write = |key: &str| {
        let bytes = client.new_bytes(2 * CELL_BYTES);
        writer::write(client, Place::MountA, key, &bytes, CELL_BYTES).map(|()| bytes)
    };

    let old = write("planted-stale")?;
    write("planted-stale")?;
    tamper(client, "planted-stale", &old);

    let (old, new) = (write("planted-mix")?, write("planted-mix")?);
    tamper(client, "planted-mix", &[&old[..CELL_BYTES], &new[CELL_BYTES..]].concat());

    tamper(client, "planted-fragment", &write("planted-fragment")?[..CELL_BYTES]);

    let bytes = client.new_bytes(CELL_BYTES);
    let target = client.target(Place::MountA, "planted-failed", Access::Write)?;
    tamper(client, &target.key, &bytes);
    target.record_change(target.opened, ChangeKind::Replace, Some(&bytes), Outcome::Failed);

    client.put("planted-duplicate", &[])?;
    let mut log = Writer::open_log(client, Place::MountA, "planted-duplicate")?;
    log.write(&client.new_bytes(100), 100)?;
    tamper(client, "planted-duplicate", &log.close()?.repeat(2));

    write("planted-loss")?;
    client.run(&["rm", "planted-loss"]).expect_success();
    reader::read(client, Place::CommandLine, "planted-loss")?;
    // The file is missing, so the rename fails although no fault is active.
    client.rename(Place::CommandLine, "planted-loss", "planted-target", &[], false).map(drop)
}
