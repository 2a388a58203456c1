//! Tests with crashes: the elected master crashes under load, and all masters crash at the end of each iteration.

use crate::generic::GenericTest;

const CRASHES: GenericTest = GenericTest { crashes: true, ..GenericTest::RELIABLE };

#[tokio::test(flavor = "multi_thread")]
async fn test_persist_one_client() {
    GenericTest { clients: 1, ..CRASHES }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_persist_concurrent() {
    CRASHES.run().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_persist_concurrent_unreliable() {
    GenericTest { unreliable: true, ..CRASHES }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_persist_partition() {
    GenericTest { partitions: true, ..CRASHES }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_persist_partition_unreliable() {
    GenericTest { partitions: true, unreliable: true, ..CRASHES }.run().await;
}
