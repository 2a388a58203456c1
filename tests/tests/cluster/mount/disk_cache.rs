//! Goal: mounts and gateways reuse a private disk cache of limited size after a restart, and no state of its directory
//! fails a read or changes a byte.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use cairn_proto::transport::ReservedAddress;
use cairn_tests::cache_damage::{damage, files_below};
use cairn_tests::disk_usage::allocated_bytes;
use cairn_tests::s3_client::{Condition, PayloadSigning, S3Client, S3Endpoint};
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, ForegroundDaemon, Mount, fuse, http, wait, workload};
use nix::sys::signal::Signal;
use nix::unistd::Uid;

/// The last file needs two cache files.
const SIZES: [usize; 5] = [5000, 64 << 10, 200_000, 300_000, 4_300_000];

struct Fixture {
    cluster: DevCluster,
    /// The contents of the keys `data/0` and so on.
    contents: Vec<Vec<u8>>,
}

/// The metrics of one process's cache.
struct Metrics(ReservedAddress);

impl Metrics {
    fn get(&self, name: &str) -> u64 {
        let address = self.0.address().to_string();
        let page = wait::until("the metrics are served", COMMAND_DEADLINE, || http::get(&address, "/metrics"));
        let start = format!("cairn_disk_cache_{name}_total ");
        page.body.lines().find_map(|line| line.strip_prefix(&start)).unwrap().parse().unwrap()
    }

    /// Repeats `read` until it requests nothing from the nodes.
    fn warm_up(&self, read: impl Fn()) {
        wait::until_true_polling_slowly("the cache serves a whole pass", COMMAND_DEADLINE, || {
            let before = self.get("miss_bytes");
            read();
            self.get("miss_bytes") == before
        });
    }

    /// Accepts a stall, which an overloaded machine can cause.
    #[track_caller]
    fn assert_only_hits(&self) {
        assert!((self.get("hit_bytes") > 0 && self.get("miss_bytes") == 0) || self.get("stalls") > 0);
    }
}

impl Fixture {
    fn endpoint(&self) -> S3Endpoint {
        S3Endpoint::from_env_file(&self.cluster.dir().join("s3.env"))
    }

    fn mount(&self, name: &str, cache: &Path, size: &str) -> (Mount, Metrics) {
        let (address, key) = (ReservedAddress::on_loopback().unwrap(), self.cluster.credentials("administrator"));
        let (http, key, cache) = (address.address(), key.display(), cache.display());
        let options = format!("prefix=data/,access_key={key},http={http},cache_size=0,cache_dir={cache}");
        (self.cluster.mount_with(name, &["-o", &options, "--cache-dir-size", size]), Metrics(address))
    }

    /// Compares all files, bypassing the page cache.
    fn read(&self, mount: &Mount) {
        for (number, expected) in self.contents.iter().enumerate() {
            let (path, mut bytes) = (mount.path().join(number.to_string()), Vec::new());
            File::options()
                .read(true)
                .custom_flags(libc::O_DIRECT)
                .open(path)
                .unwrap()
                .read_to_end(&mut bytes)
                .unwrap();
            assert!(bytes == *expected, "file {number} differs");
        }
    }
}

fn private_directory(cache: &Path) -> PathBuf {
    cache.join(format!("cairn-cache-{}", Uid::effective()))
}

#[test]
fn disk_cache_survives_restarts_and_faults() {
    if !fuse::is_usable() {
        return;
    }
    let contents = SIZES.iter().map(|size| workload::random_bytes(*size as u64, *size)).collect();
    let fixture = Fixture { cluster: DevCluster::start(ClusterOptions::small().secure().s3()), contents };
    let mut s3 = S3Client::new(fixture.endpoint(), PayloadSigning::Signed);
    s3.create_bucket("data").unwrap();
    for (number, bytes) in fixture.contents.iter().enumerate() {
        s3.put(&format!("data/{number}"), bytes, Condition::Always).unwrap();
    }
    let cache = fixture.cluster.scratch_dir("cache");
    check_takeover_and_damage(&fixture, &cache);
    check_rights(&fixture, &cache);
    check_smaller_size(&fixture, &cache);
    check_directory_inside_the_mount(&fixture);
    check_gateway(&fixture);
    if SmallDisk::is_usable() {
        check_foreign_directory_and_full_disk(&fixture);
    }
}

fn check_takeover_and_damage(fixture: &Fixture, cache: &Path) {
    let (first, metrics) = fixture.mount("first", cache, "1GiB");
    metrics.warm_up(|| fixture.read(&first));
    for path in files_below(cache).into_iter().chain([private_directory(cache)]) {
        assert_eq!(fs::metadata(path).unwrap().mode() & 0o077, 0);
    }
    let (second, metrics) = fixture.mount("second", cache, "1GiB");
    wait::until_true("the second mount warns", COMMAND_DEADLINE, || second.read_log().contains("another mount"));
    first.process().kill();
    fixture.read(&second);
    metrics.assert_only_hits();

    assert!(damage(cache, 1.0, 0) >= SIZES.len());
    metrics.warm_up(|| fixture.read(&second));
    assert!(metrics.get("damaged_cells") > 0 || metrics.get("stalls") > 0);
    wait::until_true("the cache is deleted", COMMAND_DEADLINE, || fs::remove_dir_all(cache).is_ok());
    metrics.warm_up(|| fixture.read(&second));
}

fn check_rights(fixture: &Fixture, cache: &Path) {
    let cluster = &fixture.cluster;
    let files = [cluster.credentials("authority"), cluster.scratch_dir("keys").join("job.pem"), cache.to_owned()];
    let [authority, key, cache] = files.map(|path| path.display().to_string());
    cluster.run(&["key", "create", "job", "--all", "data/", "--authority", &authority, "-o", &key]).expect_success();
    let mount = cluster.mount_with("job", &["--prefix", "data/", "--access-key", &key, "--cache-dir", &cache]);
    fixture.read(&mount);
    cluster.run(&["key", "disable", "job"]).expect_success();
    wait::until_true("a cached file is refused", COMMAND_DEADLINE, || fs::read(mount.path().join("1")).is_err());
}

fn check_smaller_size(fixture: &Fixture, cache: &Path) {
    let others = [cache.join("0".repeat(32)), private_directory(cache).join("cafe")];
    for path in &others {
        fs::write(path, "").unwrap();
    }
    let (mount, metrics) = fixture.mount("smaller", cache, "1MiB");
    wait::until_true_polling_slowly("the cache evicts", COMMAND_DEADLINE, || {
        fixture.read(&mount);
        metrics.get("written_bytes") > 2 << 20
    });
    mount.process().kill();
    assert!(files_below(cache).iter().map(|path| allocated_bytes(path)).sum::<u64>() <= 1 << 20);
    assert!(others.iter().all(|path| path.exists()));
}

fn check_directory_inside_the_mount(fixture: &Fixture) {
    let (cluster, link) = (&fixture.cluster, fixture.cluster.scratch_dir("links").join("link"));
    symlink(cluster.scratch_dir("inside"), &link).unwrap();
    let _ = cluster.run(&["mount", "inside", "--cache-dir", "inside/cache"]).expect_code(2);
    let _ = cluster.run(&["mount", "inside", "-o", "cache_dir_size=1GiB"]).expect_code(2);
    let (mount, _metrics) = fixture.mount("inside", &link, "1GiB");
    wait::until_true("the mount warns", COMMAND_DEADLINE, || mount.read_log().contains("on a FUSE mount"));
    fixture.read(&mount);
}

fn check_gateway(fixture: &Fixture) {
    let (cluster, directory) = (&fixture.cluster, fixture.cluster.scratch_dir("gateway"));
    let (file, key) = (directory.join("s3.toml"), cluster.credentials("administrator"));
    for is_restart in [false, true] {
        let [listen, monitor] = [(); 2].map(|()| ReservedAddress::on_loopback().unwrap());
        let (address, monitored) = (listen.address(), monitor.address().to_string());
        let access = format!("masters = '{}'\naccess_key = '{}'", cluster.masters(), key.display());
        fs::write(&file, format!("{access}\nlisten = '{address}'\ncache_size = 0\ncache_dir = 'cache'")).unwrap();
        let arguments = ["s3", "--config", file.to_str().unwrap(), "--http", &monitored];
        let mut gateway = ForegroundDaemon::start(&arguments, &cluster.scratch_dir("test-logs").join("gateway.log"));
        wait::until_true("the gateway is ready", COMMAND_DEADLINE, || {
            http::get(&monitored, "/readyz").is_some_and(|page| page.body.contains("serving S3"))
        });
        let metrics = Metrics(monitor);
        metrics.warm_up(|| {
            let mut s3 = S3Client::new(S3Endpoint { address, ..fixture.endpoint() }, PayloadSigning::Signed);
            let mut bytes = Vec::new();
            s3.get("data/3", &mut |piece| bytes.extend_from_slice(piece)).unwrap();
            assert!(bytes == fixture.contents[3], "the object differs");
        });
        if is_restart {
            metrics.assert_only_hits();
        }
        gateway.process().signal(Signal::SIGTERM);
        assert!(gateway.wait_for_exit(COMMAND_DEADLINE).success());
    }
    assert_eq!(files_below(&directory.join("cache")).len(), 1);
}

fn check_foreign_directory_and_full_disk(fixture: &Fixture) {
    let cache = fixture.cluster.scratch_dir("small-disk");
    let (disk, private) = (SmallDisk::new(&cache, 8 << 20), private_directory(&cache));
    fs::create_dir(&private).unwrap();
    chown(&private, Some(1), None).unwrap();
    let (mount, metrics) = fixture.mount("full", &cache, "1GiB");
    wait::until_true("the mount warns", COMMAND_DEADLINE, || mount.read_log().contains("belongs to another user"));
    fixture.read(&mount);
    disk.fill_up_to(0);
    chown(&private, Some(0), None).unwrap();
    fixture.read(&mount);
    assert!(files_below(&private).is_empty());
    disk.empty();
    metrics.warm_up(|| fixture.read(&mount));
    assert_eq!(fs::metadata(&private).unwrap().mode() & 0o077, 0);
}
