//! Goal: patterns match characters, no backup narrows silently, and no command reads another user's configuration.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};
use std::process::Command;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse};
use nix::unistd::geteuid;

const OTHER_USER: Option<u32> = Some(4242);

#[test]
fn patterns_match_characters_in_listings_the_history_and_queues() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let text = |arguments: &[&str]| cluster.run(arguments).expect_success().text();
    let source = cluster.scratch_dir("source").join("file");
    fs::write(&source, "text").unwrap();
    text(&["queue", "create", "one", "M?rz.pdf", "--settle", "0"]);
    for key in ["März.pdf", "Määrz.pdf", "Maerz.pdf"] {
        text(&["put", source.to_str().unwrap(), key]);
    }
    for pattern in ["M?rz.pdf", "M[äa]rz.pdf", "M[!a]rz.{pdf,txt}"] {
        assert_eq!(text(&["ls", pattern]).trim(), "März.pdf", "{pattern}");
    }
    assert_eq!(text(&["find", "--iname", "m[Ä]rz.*"]).trim(), "März.pdf");
    let worked = text(&["queue", "run", "one", "--until-empty", "--", "sh", "-c", "echo \"$CAIRN_KEY\""]);
    assert!(worked.contains("März.pdf") && !worked.contains("Määrz.pdf"), "{worked}");
    text(&["rm", "März.pdf", "Määrz.pdf"]);
    text(&["undelete", "M?rz.pdf"]);
    assert_eq!(text(&["ls"]).trim(), "Maerz.pdf\nMärz.pdf");
}

#[test]
fn configuration_of_another_user_in_the_working_directory_is_refused() {
    if !geteuid().is_root() {
        fuse::notice("skipped: only root can create the files of another user");
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let directory = cluster.scratch_dir("work");
    let run = |arguments: &[&str]| {
        let mut command = cluster.cairn(arguments);
        command.env_remove("CAIRN_MASTERS").env_remove("CAIRN_CONFIG").current_dir(&directory);
        CommandOutput::run(&mut command, COMMAND_DEADLINE)
    };
    let assert_refused = |arguments: &[&str], advice: &str| {
        let refused = run(arguments).expect_code(2);
        assert!(refused.stderr.contains("belongs to user 4242") && refused.stderr.contains(advice), "{refused}");
    };
    let [link, target, dev] = ["cairn.toml", "target", "cairn-dev"].map(|name| directory.join(name));
    fs::write(&target, format!("masters = {:?}", cluster.addresses())).unwrap();
    symlink("target", &link).unwrap();
    fs::create_dir(&dev).unwrap();
    chown(&dev, OTHER_USER, None).unwrap();
    run(&["ls"]).expect_success();
    for path in [&link, &target] {
        lchown(path, OTHER_USER, None).unwrap();
        assert_refused(&["ls"], "--config cairn.toml");
        run(&["ls", "--config", "cairn.toml"]).expect_success();
        lchown(path, Some(0), None).unwrap();
    }
    fs::copy(&target, dev.join("cairn.toml")).unwrap();
    assert_refused(&["ls"], "--config cairn-dev/cairn.toml");
    assert_refused(&["dev", "status"], "--dir cairn-dev");

    // A user who may not enter the working directory has no configuration there.
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o000)).unwrap();
    let (listing, mut command) = (cluster.cairn(&["ls"]), Command::new("setpriv"));
    command.arg("--bounding-set=-dac_override,-dac_read_search").arg(listing.get_program()).args(listing.get_args());
    command.envs(listing.get_envs().filter_map(|(name, value)| Some((name, value?)))).env_remove("CAIRN_CONFIG");
    CommandOutput::run(command.current_dir(&directory), COMMAND_DEADLINE).expect_success();
}

#[test]
fn bare_prefix_of_a_backup_is_refused_if_it_has_siblings() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let [source, narrow, whole] = ["file", "narrow", "whole"].map(|name| cluster.scratch_dir("local").join(name));
    fs::write(&source, "text").unwrap();
    let [source, narrow, whole] = [&source, &narrow, &whole].map(|path| path.to_str().unwrap());
    let backup =
        |verb: &str, directory: &str, prefix: &str| cluster.run(&["backup", verb, directory, "--prefix", prefix]);
    cluster.run(&["put", source, "site/a"]).expect_success();
    backup("create", narrow, "site").expect_success();
    cluster.run(&["put", source, "site2/a"]).expect_success();
    backup("create", whole, "site*").expect_success();
    for refused in [backup("create", narrow, "site"), backup("restore", whole, "site")] {
        let message = refused.expect_code(2).stderr;
        assert!(message.contains("site2/a; write site/ for the directory, or 'site*'"), "{message}");
    }
    cluster.run(&["rm", "site/a", "site2/a"]).expect_success();
    backup("restore", narrow, "site").expect_success();
    assert_eq!(cluster.run(&["ls"]).expect_success().text().trim(), "site/a");
}
