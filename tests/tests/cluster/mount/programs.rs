//! Goal: common applications (fio, git, vim, SQLite, rsync, tar) work correctly on a mount.

use std::path::Path;
use std::process::Command;

use cairn_tests::sample::sample_cases;
use cairn_tests::scale::sized;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse, tools, wait};
use nix::unistd::Uid;

/// Script in which four concurrent writers insert rows into one database.
const INSERTS: &str = "for writer in 1 2 3 4; do
    (for row in $(seq 10); do sqlite3 db '.timeout 50000' \"insert into t values($writer * 100 + $row)\" || exit 1; done) &
    writers=\"$writers $!\"
done
for writer in $writers; do wait $writer || exit 1; done";
/// Number of rows to acknowledge before the mount is killed.
const ACKNOWLEDGED_ROWS: usize = 5;

fn cluster(programs: &[&str]) -> Option<DevCluster> {
    if !fuse::is_usable() {
        return None;
    }
    for program in programs {
        tools::assert_installed(program);
    }
    Some(DevCluster::start(ClusterOptions::small().mounted()))
}

#[track_caller]
fn run_script(script: &str, directory: &Path) -> String {
    let script = format!("set -e -o pipefail; export LC_ALL=C.UTF-8; umask 022; {script}");
    tools::shell(&script, directory, tools::BULK_DEADLINE).expect_success().text()
}

fn fio(how: &str, block: &str, further: &str, directory: &Path) -> CommandOutput {
    let size = sized("3M", "6M");
    let script = format!(
        "fio --name={how}-{block} --filename={how}-{block} --rw={how} --bs={block} --size={size} --ioengine=psync \
         --fallocate=none --verify=crc32c --verify_state_save=0 --verify_fatal=1 {further}"
    );
    tools::shell(&script, directory, tools::BULK_DEADLINE)
}

#[test]
#[ignore = "extends two_mounts_behave_like_a_local_directory"]
fn fio_verifies_sequential_and_random_writes() {
    let Some(cluster) = cluster(&["fio"]) else { return };
    let (mount, second) = (cluster.mount_path(), cluster.mount("second"));
    let further = ["write", "randwrite"].map(|how| ["4k", "24k", "96k", "1m"].map(|block| (how, block))).concat();
    for (how, block) in [("write", "4k")].into_iter().chain(sample_cases(2, &further[1..])) {
        fio(how, block, "--do_verify=0", &mount).expect_success();
        fio(how, block, "--verify_only", second.path()).expect_success();
    }
    run_script("printf XYZ | dd of=write-4k bs=1 seek=3000000 conv=notrunc status=none", &mount);
    let corrupted = fio("write", "4k", "--verify_only", &mount).expect_failure();
    assert!(corrupted.stderr.contains("verify"), "{corrupted}");
}

#[test]
#[ignore = "extends two_mounts_behave_like_a_local_directory"]
fn git_repository_can_be_stored_only_as_archive() {
    let Some(cluster) = cluster(&["git"]) else { return };
    let (mount, second, work) = (cluster.mount_path(), cluster.mount("second"), cluster.scratch_dir("work"));
    let git =
        "export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_SYSTEM=/dev/null; git=(git -c user.name=a -c user.email=a@b)";
    let make = "\"${git[@]}\" init -q source
        for n in $(seq 20); do
            seq $((n * 1000)) > source/numbers
            \"${git[@]}\" -C source add numbers
            \"${git[@]}\" -C source commit -q -m $n
        done
        \"${git[@]}\" clone -q --bare source bare.git";
    run_script(&format!("{git}; {make}; tar -cf '{}/bare.tar' bare.git", mount.display()), &work);
    let unpack = "mkdir back; tar -C back -xf bare.tar";
    let unpack = unpack.replace("bare.tar", &second.path().join("bare.tar").display().to_string());
    let check = "git -C back/bare.git fsck --full --strict; git -C back/bare.git rev-list --count --all";
    assert_eq!(run_script(&format!("{unpack}; {check}"), &work), "20\n");

    for command in ["init -q here", "clone -q --bare \"$SOURCE\" here.git"] {
        let script = format!("export SOURCE='{}/source'; git {command}", work.display());
        let refused = tools::shell(&script, &mount, COMMAND_DEADLINE).expect_failure();
        assert!(refused.stderr.contains("Operation not permitted"), "{refused}");
    }
    assert_eq!(run_script("ls -A", &mount), "bare.tar\n", "a failed git command left files behind");
}

#[test]
fn vim_saves_with_swap_and_backup_files() {
    let Some(cluster) = cluster(&["vim"]) else { return };
    let (mount, scripts) = (cluster.mount_path(), cluster.scratch_dir("scripts"));
    let script = "set swapfile directory=. updatecount=1
        %s/2/two/
        preserve
        call system('ls -A > \"$SCRIPTS/while-open\"')
        write
        set backup backupdir=. backupext=~ backupskip=
        %s/3/three/
        write
        quit";
    std::fs::write(scripts.join("edit.vim"), script).unwrap();
    let edit = format!(
        "export SCRIPTS='{}'; seq 3 > f; vim -u NONE -N -i NONE -es -S \"$SCRIPTS/edit.vim\" f",
        scripts.display()
    );
    run_script(&edit, &mount);
    assert_eq!(std::fs::read_to_string(scripts.join("while-open")).unwrap(), ".f.swp\nf\n");
    assert_eq!(
        run_script("cat f; echo; cat f~; ls -A", cluster.mount("second").path()),
        "1\ntwo\nthree\n\n1\ntwo\n3\nf\nf~\n"
    );
    run_script("printf '%s\\n' '%s/one/1/e' '$s/$/!/' w q | vim -u NONE -N -i NONE -n -es f", &mount);
    assert_eq!(run_script("tail -n 1 f", &mount), "three!\n");
}

#[test]
#[ignore = "extends s52_counter_on_two_mounts_is_exact_through_an_election"]
fn s52_s53_locks_and_transactions_exclude_programs_on_one_mount() {
    let Some(cluster) = cluster(&["sqlite3", "flock"]) else { return };
    let mount = cluster.mount_path();
    let locked = "exec 3> lock; flock 3; flock -n lock true && exit 1; echo excluded; flock -u 3; flock -n lock true";
    assert_eq!(run_script(locked, &mount), "excluded\n");
    run_script("sqlite3 db 'create table t(a)'", &mount);
    run_script(INSERTS, &mount);
    let count = "sqlite3 db 'select count(distinct a) from t; pragma integrity_check'";
    assert_eq!(run_script(count, &mount), "40\nok\n");
    assert_eq!(run_script(count, cluster.mount("second").path()), "40\nok\n");
}

#[test]
fn s53_acknowledged_sqlite_rows_survive_a_killed_mount() {
    let Some(cluster) = cluster(&["sqlite3"]) else { return };
    let (first, acknowledged) = (cluster.mount("first"), cluster.scratch_dir("acknowledged").join("rows"));
    run_script("sqlite3 db 'create table t(a)'", first.path());
    let script = format!(
        "row=0; while sqlite3 db \"pragma synchronous = extra; insert into t values($((++row)))\"
        do echo $row >> '{}'; done",
        acknowledged.display()
    );
    let rows = || std::fs::read_to_string(&acknowledged).unwrap_or_default().lines().count();
    std::thread::scope(|scope| {
        let inserts = scope.spawn(|| tools::shell(&script, first.path(), tools::BULK_DEADLINE));
        let enough = wait::within(COMMAND_DEADLINE, || (rows() >= ACKNOWLEDGED_ROWS).then_some(()));
        first.process().kill();
        let ended = inserts.join().expect("the inserts should stop when the mount dies");
        assert!(enough.is_some(), "only {} rows were acknowledged: {ended}", rows());
    });
    let check = "sqlite3 db 'pragma integrity_check; select count(*) from t'";
    let text = run_script(check, &cluster.mount_path());
    let kept: usize = text
        .strip_prefix("ok\n")
        .and_then(|count| count.trim().parse().ok())
        .expect("the database should pass the integrity check");
    // The last row may have been committed without being acknowledged.
    assert!((rows()..=rows() + 1).contains(&kept), "{kept} rows survived, but {} were acknowledged", rows());
}

#[test]
fn s81_conflicting_sqlite_commit_from_a_mount_with_local_locks_fails() {
    let Some(cluster) = cluster(&["sqlite3"]) else { return };
    let (mount, second) = (cluster.mount_path(), cluster.mount_with("second", &["-o", "locks=local"]));
    run_script("sqlite3 db 'create table t(a)'", &mount);
    let between = format!(".shell sqlite3 '{}/db' 'insert into t values(2)' && echo inserted", second.path().display());
    let script = r#"printf '%s\n' 'begin;' 'insert into t values(1);' "$BETWEEN" 'commit;' | sqlite3 -bail db"#;
    let mut later = Command::new("bash");
    later.args(["-c", script]).env("BETWEEN", between).current_dir(&mount);
    let later = CommandOutput::run(&mut later, COMMAND_DEADLINE).expect_failure();
    assert_eq!(later.text(), "inserted\n", "{later}");
    assert!(later.stderr.contains("disk I/O error"), "{later}");
}

#[test]
#[ignore = "extends s46_s76_copies_and_backups_keep_links_and_attributes"]
fn s47_second_rsync_transfers_nothing() {
    let Some(cluster) = cluster(&["rsync"]) else { return };
    let (mount, source) = (cluster.mount_path(), cluster.scratch_dir("source"));
    let make = "for n in $(seq 56); do
            seq $n > f$n
            chmod $((400 + n % 8 * 10 + n % 7)) f$n
            touch -d @$((1000000000 + n * 1000)) f$n
        done
        if [ $(id -u) = 0 ]; then for n in $(seq 56); do chown $((n % 5)):$((n % 3)) f$n; done; fi
        chmod 750 .; touch -d @1100000000 .";
    run_script(make, &source);
    let rsync = format!("rsync -a --itemize-changes '{}/' .", source.display());
    let first = run_script(&rsync, &mount);
    assert_eq!(first.lines().filter(|line| line.starts_with(">f+++++++++ ")).count(), 56, "{first}");
    assert_eq!(run_script(&rsync, &mount), "", "the second rsync should change nothing");
    let attributes = "stat -c '%n %a %u %g %Y' .; stat -c '%n %a %u %g %s %Y' *; cat *";
    assert_eq!(run_script(attributes, &mount), run_script(attributes, &source));
    let seen = "stat -c '%n %a %u %g %s %Y' *; cat *";
    assert_eq!(run_script(seen, cluster.mount("second").path()), run_script(seen, &source));
}

#[test]
#[ignore = "extends s46_s76_copies_and_backups_keep_links_and_attributes"]
fn tar_preserves_mode_owner_and_time() {
    let Some(cluster) = cluster(&["setpriv"]) else { return };
    if !Uid::effective().is_root() {
        fuse::notice("skipped: only root can change owners");
        return;
    }
    let mount = cluster.mount_with("open", &["-o", "allow_other"]);
    let source = cluster.scratch_dir("source");
    let make = "seq 9 > a; seq 99 > b; : > c; chmod 4751 a; chmod 600 b; chmod 444 c; chown 12:34 a b; chown 56:78 c
        touch -d @1000000000 a; touch -d @-5 b; touch -d '2030-01-02 03:04:05.678 UTC' c; chmod 777 .";
    run_script(make, &source);
    let unpack = format!("tar -C '{}' --format=posix -cf all.tar .; tar -xpf all.tar", source.display());
    run_script(&unpack, mount.path());
    let attributes = "stat -c '%n %a %u %g %s %.3Y' a b c; cat a b c";
    assert_eq!(run_script(attributes, mount.path()), run_script(attributes, &source));

    // Uses relative paths, because the unprivileged user cannot traverse the parent directories.
    let local = cluster.scratch_dir("local");
    run_script(&format!("chmod 777 .; cp '{}/all.tar' .", mount.path().display()), &local);
    let other = "rm -f a b c; chmod 644 all.tar
        setpriv --reuid 1234 --regid 99 --clear-groups tar -xf all.tar ./a ./b ./c
        stat -c '%n %a %u %g %s %.3Y' a b c; cat a b c";
    let unpacked = run_script(other, mount.path());
    assert!(unpacked.contains("b 600 1234 99 "), "{unpacked}");
    assert_eq!(unpacked, run_script(other, &local));
}
