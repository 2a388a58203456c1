//! Goal: git, make and Python's virtual environments work on a mount with directories.

use std::path::Path;

use cairn_tests::scale::Scale;
use cairn_tests::{ClusterOptions, DevCluster, fuse, tools};

/// Creates a repository with a small C project and five commits.
const CREATE_PROJECT: &str = r#"
git init -q -b main .
mkdir -p src/numbers include
echo 'int answer(void);' > include/answer.h
printf '#include <stdio.h>\n#include "answer.h"\nint main(void) { printf("%%d\\n", answer()); }\n' > src/main.c
printf 'build/answer: build/main.o build/numbers/answer.o\n\tcc -o $@ $^\n' > Makefile
printf 'build/%%.o: src/%%.c include/answer.h\n\t@mkdir -p $(@D)\n\tcc -Iinclude -c -o $@ $<\n' >> Makefile
printf '#!/bin/sh\nexec build/answer\n' > run; chmod +x run
echo build > .gitignore
ln -s src/main.c main.c
for answer in 38 39 40 41 42; do
    echo "int answer(void) { return $answer; }" > src/numbers/answer.c
    git add .
    git commit -qm "Return $answer"
done
"#;

#[track_caller]
fn run(script: &str, directory: &Path) -> String {
    let environment = "export LC_ALL=C.UTF-8 GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_SYSTEM=/dev/null
        export GIT_{AUTHOR,COMMITTER}_NAME=a GIT_{AUTHOR,COMMITTER}_EMAIL=a@b; unset MAKEFLAGS MAKELEVEL";
    let script = format!("set -e -o pipefail; umask 022; {environment}\n{script}");
    tools::shell(&script, directory, tools::BULK_DEADLINE).expect_success().text()
}

#[test]
#[ignore = "extends two_mounts_behave_like_a_local_directory"]
fn git_make_and_venv_work_on_a_mount() {
    if !fuse::is_usable() {
        return;
    }
    for program in ["git", "make", "cc"] {
        tools::assert_installed(program);
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted_with_directories());
    let (mount, origin) = (cluster.mount_path(), cluster.scratch_dir("origin"));
    run(CREATE_PROJECT, &origin);

    // The second clone tries hard links first, and copies when they are refused.
    run(&format!("git clone -q '{}' first; git clone -q first second", origin.display()), &mount);
    let project = mount.join("second");
    build_incrementally(&project);
    run("git mv src/numbers src/values; git commit -qam 'Move the numbers'; git gc -q --prune=now", &project);
    assert_eq!(run("git count-objects", &project), "0 objects, 0 kilobytes\n");
    assert_eq!(run("git checkout -q HEAD~1; ls src; git checkout -q main", &project), "main.c\nnumbers\n");

    let has_pip = Scale::from_environment().installs_pip;
    run(&format!("python3 -m venv {} venv", if has_pip { "" } else { "--without-pip" }), &mount);
    use_virtual_environment(&mount, has_pip);

    run("sync .", &mount);
    let other = cluster.mount_with("other", &["-o", "directories"]);
    let check = "git fsck --full --strict; git status --porcelain; git rev-list --count HEAD";
    assert_eq!(run(check, &other.path().join("first")), "5\n");
    assert_eq!(run(&format!("{check}; ./run"), &other.path().join("second")), "6\n43\n");
    use_virtual_environment(other.path(), has_pip);
}

/// Checks that `make` builds the project, then nothing, and then only what depends on a changed file.
fn build_incrementally(project: &Path) {
    assert_eq!(run("make -s -j2; ./run", project), "42\n");
    assert_eq!(run("make", project), "make: 'build/answer' is up to date.\n");
    let rebuilt = run("sed -i s/42/43/ src/numbers/answer.c; make; ./run", project);
    assert!(rebuilt.ends_with("\n43\n") && !rebuilt.contains("src/main.c"), "{rebuilt}");
}

/// Checks that the environment's Python imports a module from the mount.
fn use_virtual_environment(mount: &Path, has_pip: bool) {
    let import = r#"packages=$(echo venv/lib/python3*/site-packages)
        [ -e "$packages/local.py" ] || echo 'answer = 42' > "$packages/local.py"
        venv/bin/python -c 'import local, sys; print(local.answer, sys.prefix)'"#;
    assert_eq!(run(import, mount), format!("42 {}/venv\n", mount.display()));
    if has_pip {
        let version = run("venv/bin/python -m pip --version", mount);
        assert!(version.contains(&format!("{}/venv/lib/", mount.display())), "{version}");
    }
}
