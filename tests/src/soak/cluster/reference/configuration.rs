//! The credentials and configuration files of the reference cluster.

use std::fs;
use std::path::PathBuf;

use super::{CLIENT_HOST, Daemon, NODE_PORTS, Reference, SERVER_HOSTS, disk_paths};
use crate::host_cluster::{MASTER_PORT, members_setting};
use crate::soak::client::run_cairn;
use crate::soak::cluster::{Cluster, GATEWAY};
use crate::soak::disk_caches;
use crate::soak::testbed::await_recovery;

const MASTER_HTTP_PORT: u16 = 7091;
/// The node of disk `n` serves HTTP on this port plus `n`.
const NODE_HTTP_BASE_PORT: u16 = 7100;
const GATEWAY_PORT: u16 = 9000;
/// The timing of `cairn dev`, with which sessions expire and repairs begin during a fault.
const TIMING: &str =
    "{ session_timeout = '10s', collection_grace = '10s', repair_grace = '15s', orphan_sweep_period = '10m' }";

impl Reference {
    pub(super) fn config(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.toml"))
    }

    pub(super) fn credentials(&self, role: &str) -> PathBuf {
        self.directory.join(format!("security/{role}.pem"))
    }

    pub(super) fn master_addresses(&self) -> [String; 3] {
        SERVER_HOSTS.map(|host| format!("{}:{MASTER_PORT}", self.hosts.address(host)))
    }

    /// Creates the credentials, and configures the masters and nodes.
    pub(super) fn configure(&mut self) {
        let security = self.directory.join("security").display().to_string();
        run_cairn(&self.masters(), None, &["security", "init", &security]).expect_success();
        for host in SERVER_HOSTS {
            let (ip, disks) = (self.hosts.address(host), disk_paths(&self.directory, host).collect::<Vec<_>>());
            let name = if self.has_servers { ip.clone() } else { format!("master-{host}") };
            let (port, http_port, disk) = (MASTER_PORT, MASTER_HTTP_PORT, disks.first().cloned());
            self.daemons.push(Daemon { name, subcommand: "master", host, port, http_port, disk });
            for ((number, port), disk) in (1..).zip(NODE_PORTS).zip(&disks) {
                let (name, http_port) = (format!("{ip}-disk{number}"), NODE_HTTP_BASE_PORT + number);
                self.daemons.push(Daemon { name, subcommand: "node", host, port, http_port, disk: Some(disk.clone()) });
            }
            if self.has_servers {
                let hosts = SERVER_HOSTS.map(|host| self.hosts.address(host));
                let text = format!("hosts = {hosts:?}\ndisks = {disks:?}\nsecurity = '{security}'\nlayout = '4+2'");
                self.write_config(&format!("host-{host}"), &format!("{text}\n[master]\ntiming = {TIMING}"));
            } else {
                self.daemons_on(host).for_each(|daemon| self.configure_separately(daemon));
            }
        }
    }

    fn configure_separately(&self, daemon: &Daemon) {
        let (Daemon { name, host, subcommand, .. }, masters) = (daemon, self.master_addresses());
        let settings = [
            format!("name = '{name}'\ndir = '{}'", self.data(name).display()),
            format!("credentials = '{}'", self.credentials(subcommand).display()),
            self.address_settings(daemon),
            if *subcommand == "master" {
                format!("id = {host}\n{}\nlayout = '4+2'\ntiming = {TIMING}", members_setting(&masters))
            } else {
                format!("masters = {masters:?}\nlocality = 'host=host-{host}'\nplanned_stop = '10m'")
            },
        ];
        self.write_config(name, &settings.join("\n"));
    }

    /// Configures the gateway, and creates the access key of the S3 workers in the running cluster.
    pub(super) fn configure_gateway(&mut self) {
        let (name, port) = (GATEWAY.to_owned(), GATEWAY_PORT);
        let daemon = Daemon { name, subcommand: "s3", host: CLIENT_HOST, port, http_port: port + 1, disk: None };
        let (masters, key) = (self.master_addresses(), self.credentials("administrator"));
        let text = format!("masters = {masters:?}\naccess_key = '{}'\ninsecure = true", key.display());
        let cache = disk_caches::settings(&self.directory, GATEWAY, "'").join("\n");
        self.write_config(GATEWAY, &format!("{text}\n{cache}\n{}", self.address_settings(&daemon)));
        self.daemons.push(daemon);
        let secret = await_recovery(|| {
            let created = run_cairn(&self.masters(), Some(&key), &["key", "create", "soak", "--all", "", "--s3"]);
            if created.succeeded() { Ok(created.text()) } else { Err(created.stderr) }
        });
        let endpoint = format!("AWS_ENDPOINT_URL=http://{}:{port}", self.hosts.address(CLIENT_HOST));
        let variables = secret.lines().chain([endpoint.as_str(), "AWS_REGION=us-east-1"]);
        let text: String = variables.flat_map(|variable| ["export ", variable, "\n"]).collect();
        fs::write(self.directory.join("s3.env"), text).expect("cannot write to the run directory");
    }

    fn address_settings(&self, daemon: &Daemon) -> String {
        let ip = self.hosts.address(daemon.host);
        format!("listen = '{ip}:{}'\nhttp = '{ip}:{}'\npublic_http = true", daemon.port, daemon.http_port)
    }

    fn write_config(&self, name: &str, text: &str) {
        fs::write(self.config(name), text).expect("cannot write to the run directory");
    }
}
