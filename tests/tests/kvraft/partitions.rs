//! Tests with changing partitions between masters.

use crate::generic::GenericTest;

#[tokio::test(flavor = "multi_thread")]
async fn test_many_partitions_one_client() {
    GenericTest { clients: 1, partitions: true, ..GenericTest::RELIABLE }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_many_partitions_many_clients() {
    GenericTest { partitions: true, ..GenericTest::RELIABLE }.run().await;
}
