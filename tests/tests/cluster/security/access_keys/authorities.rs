//! Goal: a cluster can change its authority without distributing a private key, and foreign credentials are reported as
//! such.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use cairn_proto::security::write_secret;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, tools};

use super::{assert_refused, create_key, run_with};

/// Returns a cluster, and the directory of a second authority with its credentials.
fn start_with_second_authority() -> (DevCluster, String) {
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let second = cluster.scratch_dir("second").display().to_string();
    cluster.run(&["security", "init", &second]).expect_success();
    (cluster, second)
}

fn certificates(file: &Path) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap();
    let sections = text.split_inclusive("-----END CERTIFICATE-----\n");
    sections.filter_map(|section| Some(section[section.find("-----BEGIN CERTIFICATE")?..].to_owned())).collect()
}

#[test]
fn foreign_credentials_and_authorities_are_reported_as_such() {
    let (cluster, second) = start_with_second_authority();
    let foreign = Path::new(&second).join("administrator.pem");
    // These credentials trust the master, so it is the master that rejects the connection.
    let trusting = cluster.scratch_dir("keys").join("trusting");
    let text = fs::read_to_string(&foreign).unwrap() + &certificates(&cluster.credentials("authority"))[0];
    write_secret(&trusting, &text).unwrap();
    for key in [&foreign, &trusting] {
        for arguments in [&["ls"][..], &["status"], &["master", "list"]] {
            let refused = run_with(&cluster, key, arguments);
            assert!(!refused.stderr.contains("no master responds"), "{refused}");
            assert_refused(refused.expect_code(1), "belong to another cluster or authority");
        }
    }
    let log = cluster.log("master-1");
    assert!(log.lines().any(|line| line.contains("a connection was refused") && line.contains("127.0.0.1:")), "{log}");

    let output = cluster.scratch_dir("keys").join("web");
    for (authority, message) in [("authority", "is not the authority of this cluster"), ("node", "belongs to a daemon")]
    {
        let authority = format!("{second}/{authority}.pem");
        let create = ["key", "create", "web", "--read", "", "--authority", &authority, "-o", output.to_str().unwrap()];
        assert_refused(cluster.run(&create).expect_code(2), message);
    }
    assert!(!output.exists());
    assert_eq!(cluster.run(&["key", "list", "--json"]).expect_success().text(), "");
}

#[test]
fn openssl_accepts_two_authorities_side_by_side() {
    tools::assert_installed("openssl");
    let directory = tempfile::tempdir().unwrap();
    let mut both = String::new();
    for name in ["first", "second"] {
        let mut init = Command::new(cairn_tests::binary::cairn_binary());
        CommandOutput::run(init.args(["security", "init"]).arg(directory.path().join(name)), COMMAND_DEADLINE)
            .expect_success();
        both += &certificates(&directory.path().join(name).join("authority.pem"))[0];
    }
    fs::write(directory.path().join("both.crt"), both).unwrap();
    let verify = "openssl verify -x509_strict -CAfile both.crt -purpose sslserver first/master.pem second/master.pem";
    tools::shell(verify, directory.path(), COMMAND_DEADLINE).expect_success();
    let names =
        "for name in first second; do openssl x509 -noout -subject -in $name/authority.pem; done | uniq | wc -l";
    assert_eq!(tools::shell(names, directory.path(), COMMAND_DEADLINE).expect_success().text(), "2\n");
}

#[test]
fn authority_is_replaced_without_copying_its_private_key() {
    let (cluster, second) = start_with_second_authority();
    let team = create_key(&cluster, "team", &["--all", ""]);
    let (old, new) = (cluster.credentials("authority").display().to_string(), format!("{second}/authority.pem"));
    let kinds = ["master", "node", "administrator"];
    let own = kinds.map(|kind| cluster.credentials(kind).display().to_string());
    let next = kinds.map(|kind| format!("{second}/{kind}.pem"));
    let security = |verb: &str, authority: &str, files: &[String]| {
        let files: Vec<&str> = files.iter().map(String::as_str).collect();
        cluster.run(&[&["security", verb, "--authority", authority], &files[..]].concat())
    };
    let public = cluster.scratch_dir("public").join("new.crt");
    fs::write(&public, security("certificate", &new, &[]).expect_success().stdout).unwrap();
    assert_eq!([fs::read_to_string(&public).unwrap()], certificates(Path::new(&new))[..]);

    // Append the whole authority file by mistake. `security trust` must remove its private key.
    fs::write(&team, fs::read_to_string(&team).unwrap() + &fs::read_to_string(&new).unwrap()).unwrap();
    fs::set_permissions(&team, Permissions::from_mode(0o640)).unwrap();
    assert!(run_with(&cluster, &team, &["ls"]).expect_success().stderr.contains("second private key"));
    security("trust", &new, &[team.display().to_string()]).expect_success();
    assert_eq!(fs::metadata(&team).unwrap().permissions().mode() & 0o777, 0o640);
    security("trust", public.to_str().unwrap(), &own).expect_success();
    security("trust", &old, &next).expect_success();
    for file in own.iter().chain(&next).map(Path::new).chain([team.as_path()]) {
        let keys = fs::read_to_string(file).unwrap().matches("BEGIN PRIVATE KEY").count();
        assert_eq!((keys, certificates(file).len()), (1, 3), "{}", file.display());
    }
    assert_refused(security("distrust", &old, &own), "is signed by authority");

    for (next, own) in next.iter().zip(&own) {
        fs::rename(next, own).unwrap();
    }
    run_with(&cluster, &team, &["ls"]).expect_success();
    let rotated = cluster.scratch_dir("keys").join("rotated");
    cluster.run(&["key", "rotate", "team", "--authority", &new, "-o", rotated.to_str().unwrap()]).expect_success();
    security("distrust", &old, &own).expect_success();
    assert_refused(run_with(&cluster, &team, &["ls"]), "another cluster or authority");
    let file = cairn_tests::workload::random_file(&cluster.scratch_dir("source"), "file", 300_000, 1);
    run_with(&cluster, &rotated, &["put", file.path.to_str().unwrap(), "a"]).expect_success();
}
