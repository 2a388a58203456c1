//! Deliberate, unrecorded file changes that imitate bugs. Each must produce a finding for its key.

use super::client::{Client, Recorded};
use super::event::{Access, ChangeKind, Outcome, Place};
use super::file_group::{FileGroup, GroupFile};
use super::gateway::{Gateway, object_key};
use super::owned_tree::OwnedTree;
use super::point::Point;
use super::tenant::Tenant;
use super::tree::{Step, TREE_PREFIX};
use super::worker::CELL_BYTES;
use super::writer::{self, Writer};
use super::{queue, reader, tenant_client};

/// The mode of a temporary file, which `cairn put` copies.
const PUT_MODE: u32 = 0o600;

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

    write(queue::PLANTED_KEY)?;
    plant_wrong_past_states(client)?;
    plant_split_rename(client)?;
    if client.environment().access_key.is_some() {
        plant_wrong_owner(client)?;
    }
    client.gateway().map_or(Ok(()), |gateway| plant_wrong_objects(client, &gateway))?;

    write("planted-loss")?;
    client.run(&["rm", "planted-loss"]).expect_success();
    reader::read(client, Place::CommandLine, "planted-loss")?;
    // The file is missing, so the rename fails although no fault is active.
    client.rename(Place::CommandLine, "planted-loss", "planted-target", &[], false).map(drop)
}

/// Makes the gateway return a replaced version, a mix of two versions, a wrong range, and no object at all.
fn plant_wrong_objects(client: &Client, gateway: &Gateway) -> Recorded {
    let [stale, mix, range, loss] =
        ["stale", "mix", "range", "loss"].map(|name| object_key(&format!("planted-{name}")));
    let put = |key: &str| {
        let bytes = client.new_bytes(2 * CELL_BYTES);
        gateway.put(key, &bytes).map(|_| bytes)
    };

    let old = put(&stale)?;
    put(&stale)?;
    tamper(client, &stale, &old);

    let (old, new) = (put(&mix)?, put(&mix)?);
    tamper(client, &mix, &[&old[..CELL_BYTES], &new[CELL_BYTES..]].concat());

    // Only the ranged read sees the swapped halves.
    let bytes = put(&range)?;
    tamper(client, &range, &[&bytes[CELL_BYTES..], &bytes[..CELL_BYTES]].concat());
    gateway.get_range(&range, 100..1000)?;
    tamper(client, &range, &bytes);

    put(&loss)?;
    client.run(&["rm", &loss]).expect_success();
    gateway.get(&loss)
}

/// Gives the rights on one tenant's file to the other.
fn plant_wrong_owner(client: &Client) -> Recorded {
    let tenants = Place::MOUNTS.map(Tenant);
    let [key, other_key] = tenants.map(|tenant| tenant.key("planted-owner"));
    tamper(client, &key, &client.new_bytes(100));
    for file in tenant_client::list(client, &key)? {
        client.run(&["mv", &key, &other_key]).expect_success();
        for tenant in tenants {
            tenant_client::look_up(client, tenant, &file);
        }
    }
    Ok(())
}

/// Moves only one of the two files of a directory whose rename has an unknown outcome.
fn plant_split_rename(client: &Client) -> Recorded {
    let mut tree = OwnedTree::create(client, Place::MountA, "planted-split")?;
    let [from, to] = ["old/", "new/"].map(|name| format!("{}{name}", tree.client.root));
    tree.take(&Step::MakeDirectory(from.clone()))?;
    for name in ["stays", "moves"] {
        tree.write(&format!("{from}{name}"), &client.new_bytes(100))?;
    }
    let [old_key, new_key] = [&from, &to].map(|directory| format!("{TREE_PREFIX}{directory}moves"));
    tree.client.record(tree.home, client.clock().now(), Step::Rename { from, to }, Outcome::Unknown);
    client.run(&["mv", &old_key, &new_key]).expect_success();
    Ok(())
}

/// Gives a file other contents only while a time and a snapshot are recorded, so that its present state is right.
fn plant_wrong_past_states(client: &Client) -> Recorded {
    for (prefix, is_snapshot) in [("planted-time-", false), ("planted-snapshot-", true)] {
        let (mut group, bytes) = (FileGroup::new(prefix.to_owned()), client.new_bytes(CELL_BYTES));
        let [key, ..] = group.keys();
        group.insert(key.clone(), GroupFile { bytes: bytes.clone(), mode: PUT_MODE });
        tamper(client, &key, &client.new_bytes(CELL_BYTES));
        let point = if is_snapshot { Point::snapshot(client, &group)? } else { Point::now(&group) };
        client.put(&key, &bytes)?;
        point.finish(client)?;
    }
    Ok(())
}
