//! A cluster with a gateway and one versioned bucket.

use cairn_tests::s3_client::{ListedVersion, PayloadSigning, S3Client, S3Endpoint};
use cairn_tests::{ClusterOptions, DevCluster};

pub(super) const BUCKET: &str = "vault";

pub(super) struct Fixture {
    pub(super) cluster: DevCluster,
    pub(super) s3: S3Client,
}

impl Fixture {
    /// Starts a cluster in which [`BUCKET`] has versioning enabled.
    pub(super) fn versioned(options: ClusterOptions) -> Self {
        let cluster = DevCluster::start(options.s3());
        let mut s3 = S3Client::new(S3Endpoint::from_env_file(&cluster.dir().join("s3.env")), PayloadSigning::Unsigned);
        s3.create_bucket(BUCKET).unwrap();
        s3.set_versioning(BUCKET, true).unwrap();
        Self { cluster, s3 }
    }

    /// Also enables object lock. With a `default_mode`, each new version is retained for a day.
    pub(super) fn locked(options: ClusterOptions, default_mode: Option<&str>) -> Self {
        let mut fixture = Self::versioned(options);
        fixture.s3.set_object_lock(BUCKET, default_mode).unwrap();
        fixture
    }

    /// Returns the versions and delete markers of `key`, which includes the bucket, newest first.
    pub(super) fn versions(&mut self, key: &str) -> Vec<ListedVersion> {
        let mut versions = self.s3.list_versions(BUCKET, 1).unwrap();
        versions.retain(|version| version.path == key);
        versions
    }
}
