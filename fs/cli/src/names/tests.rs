//! Tests the decisions of the resolver on a simulated host.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_mount::tree_names;
use cairn_report::Reporter;

use super::host::{Host, Local, Mount};
use super::meaning::{Meaning, Role};
use super::reading::{Reading, read};
use super::spelling::Spelling;
use super::{Name, prefix_text, stored_prefix};
use crate::mount_description::MountDescription;

/// Each mount point with its prefix and its bound directory. `/flat` has no directories, and `/foreign` no description.
const MOUNTS: [(&str, &str, &str); 7] = [
    ("/m", "", ""),
    ("/part", "t[1]/", ""),
    ("/volume", "", "v"),
    ("/flat", "team-", ""),
    ("/foreign", "", ""),
    ("/ro", "", ""),
    ("/past", "", ""),
];
const DIRECTORIES: [&str; 6] = ["/local", "/m/d", "/m/d/sub", "/m/a[1]", "/m/%key", "/part/d"];
const FILES: [&str; 5] = ["/m/d/f", "/m/d%file", "/m/d/b[1]", "/flat/b[1]", "/local/f"];
const LINKS: [(&str, &str); 5] =
    [("/local/in", "/m/d"), ("/m/link", "d"), ("/m/to-file", "d/f"), ("/m/out", "/local"), ("/m/loop", "loop")];

struct Simulated {
    here: Option<&'static str>,
    queue_key: Option<&'static str>,
}

impl Host for Simulated {
    fn queue_key(&self) -> Option<&str> {
        self.queue_key
    }

    fn working_directory(&self) -> Option<&Path> {
        self.here.map(Path::new)
    }

    fn has_mounts(&self) -> bool {
        true
    }

    fn root_of(&self, path: &Path) -> Option<&Path> {
        MOUNTS.iter().map(|(root, ..)| Path::new(root)).find(|root| path.starts_with(root))
    }

    fn mount_at(&self, root: &Path) -> Option<Arc<Mount>> {
        let (name, prefix, bound) =
            MOUNTS.into_iter().find(|(name, ..)| Path::new(name) == root && *name != "/foreign")?;
        let (prefix, directories) = (prefix.to_owned(), name != "/flat");
        let description = MountDescription { prefix, directories, is_past: name == "/past", ..Default::default() };
        Some(Arc::new(Mount { root: root.to_owned(), bound: bound.into(), is_read_only: name == "/ro", description }))
    }

    fn local(&self, path: &Path) -> io::Result<Local> {
        let path = path.to_str().unwrap();
        Ok(match LINKS.iter().find(|(link, _)| *link == path) {
            Some((_, target)) => Local::Link(PathBuf::from(target)),
            None if DIRECTORIES.contains(&path) => Local::Directory,
            None if FILES.contains(&path) => Local::File,
            None => Local::Missing,
        })
    }

    fn may_lead_elsewhere(&self, _: &str) -> bool {
        true
    }
}

fn resolve_on(host: Simulated, text: Option<&str>, role: Role) -> Result<Name, String> {
    let (host, given): (Arc<dyn Host>, _) = (Arc::new(host), text.unwrap_or_default());
    Ok(match read(&*host, text, role)? {
        Reading::Key { start, rest, style } => {
            Name::new(given, Meaning::of_key(&start, &rest, role, style)?, Spelling::of_key(style, host))
        }
        Reading::Path(path) => {
            let names = path.names()?;
            let parts: Vec<_> = names.iter().map(|name| tree_names::parse(name).unwrap().text.to_owned()).collect();
            Name::new(given, path.meaning(&parts, role)?, Spelling::of_path(&path, &parts, &*host, String::new()))
        }
    })
}

fn resolve(here: &'static str, text: &str, role: Role) -> Result<Name, String> {
    resolve_on(Simulated { here: Some(here), queue_key: None }, Some(text), role)
}

#[test]
fn paths_name_what_the_mount_shows_and_other_text_is_a_key() {
    for (here, text, key) in [
        ("/local", "d/f", "d/f"),
        ("/local", "/etc/a", "/etc/a"),
        ("/local", "./a//b", "./a//b"),
        ("/local", "missing/../in/f", "missing/../in/f"),
        ("/local", "/m/d/f", "d/f"),
        ("/local", "../m/d/", "d/"),
        ("/local", "in/f", "d/f"),
        ("/local", "in", "d"),
        ("/m/d", "f", "d/f"),
        ("/m/d", "./gone//März", "d/gone/März"),
        ("/m/d", ".", "d/"),
        ("/m/d/sub", "..", "d/"),
        ("/m/d", "..", ""),
        ("/m/d", "s3://f", "f"),
        ("/m/d", "s3:///m/f", "/m/f"),
        ("/m/d", "../../part/d", "t[1]/d"),
        ("/m", "", ""),
        ("/m", "link", "link"),
        ("/m", "link/sub/../f", "d/f"),
        ("/m", "d%file", "d"),
        ("/m", "d/..%key/f", "d/../f"),
        ("/m", "%key", "/"),
        ("/m/deleted", "../d", "d"),
        ("/volume", "f", "v/f"),
        ("/flat", "a//b", "team-a//b"),
        ("/flat", "./a/", "team-a/"),
        ("/flat", ".", "team-"),
        ("/foreign", "s3://f", "f"),
    ] {
        assert_eq!(resolve(here, text, Role::Entry).unwrap().text(), key, "{text} in {here}");
    }
}

#[test]
fn doubtful_names_are_refused() {
    for (here, text, role, cause) in [
        ("/m/d", "", Role::Entry, "ambiguous"),
        ("/part", "", Role::Rule, "ambiguous"),
        ("/volume", "", Role::Entry, "ambiguous"),
        ("/m", "..", Role::Entry, "leads out"),
        ("/m", "/local/f", Role::Entry, "leads out"),
        ("/local", "/m/../local/f", Role::Entry, "leads out"),
        ("/local", "/m/out/f", Role::Entry, "leads out"),
        ("/m", "out", Role::Destination, "leads out"),
        ("/past", "f", Role::Contents, "past state"),
        ("/ro", "f", Role::Changed, "read-only"),
        ("/ro", "f", Role::Destination, "read-only"),
        ("/local", "in", Role::Changed, "symbolic link"),
        ("/m", "link/", Role::Changed, "symbolic link"),
        ("/m", "d/f/", Role::Destination, "file in place of a directory"),
        ("/m", "d/f/g", Role::NewName, "file in place of a directory"),
        ("/m", "gone/../d", Role::Entry, "no directory"),
        ("/m", "loop/f", Role::Entry, "symbolic links"),
        ("/foreign", "f", Role::Entry, "another user"),
        ("/local", "/foreign/f", Role::Entry, "another user"),
        ("/local", "/team/site/", Role::Rule, "s3:///team/site/"),
        ("/local", "./site", Role::Rule, "looks like no key"),
        ("/local", "https://host/site/", Role::Rule, "looks like no key"),
        ("/local", "arn:aws:s3:::site/*", Role::Rule, "looks like no key"),
        ("/local", "site/\r", Role::Rule, "looks like no key"),
        ("/local", "site/*.jpg", Role::Rule, "is a pattern"),
        ("/m", "d/*.jpg", Role::Rule, "is a pattern"),
        ("/local", "/in/*.jpg", Role::PatternRule, "looks like no key"),
        ("/local", "/tmp/copy", Role::Target, "looks like no key"),
    ] {
        let refusal = resolve(here, text, role).unwrap_err();
        assert!(refusal.contains(cause), "{text} in {here}: {refusal}");
    }
    let detached = |text| resolve_on(Simulated { here: None, queue_key: None }, text, Role::Entry);
    assert!(detached(None).is_err() && detached(Some("f")).is_err() && detached(Some("/m/f")).is_ok());
}

#[test]
fn only_some_roles_follow_a_final_link() {
    let roles = [Role::Changed, Role::Contents, Role::NewName, Role::Destination];
    let keys = |text| roles.map(|role| resolve("/m", text, role).unwrap());
    assert_eq!(keys("link").each_ref().map(Name::text), ["link", "d", "d", "d"]);
    assert_eq!(keys("to-file").each_ref().map(Name::text), ["to-file", "d/f", "to-file", "d/f"]);
}

#[test]
fn path_names_either_the_file_or_the_directory() {
    let kinds = |here, text| resolve(here, text, Role::Entry).map(|it| (it.may_be_file(), it.may_be_directory()));
    assert_eq!([kinds("/m", "d"), kinds("/m", "d%file")], [Ok((false, true)), Ok((true, false))]);
    assert_eq!(kinds("/local", "d"), Ok((true, true)));
}

#[test]
fn prefix_is_a_directory_unless_it_ends_with_a_star() {
    for (here, text, prefix) in [
        ("/local", "site", "site/"),
        ("/local", "site/", "site/"),
        ("/local", "site/*", "site/"),
        ("/local", "site*", "site"),
        ("/local", "", ""),
        ("/local", "s3:///odd", "/odd/"),
        ("/m/d", "s3://", ""),
        ("/m/d", "su*", "d/su"),
        ("/m", "a[1]", "a[1]/"),
        ("/part", ".", "t[1]/"),
        ("/flat", ".", "team-"),
    ] {
        assert_eq!(resolve(here, text, Role::Rule).unwrap().prefix(), prefix, "{text} in {here}");
        assert_eq!(stored_prefix(&format!("s3://{}", prefix_text(prefix))).as_deref(), Ok(prefix));
    }
    assert!(stored_prefix("site").unwrap_err().contains("site/ for the directory, or 'site*'"));
}

#[test]
fn path_is_never_a_pattern() {
    for (here, text, pattern) in [
        ("/local", "a[1]/*", "a[1]/*"),
        ("/local", "/m/a[1]/*.jpg", r"a\[1\]/*.jpg"),
        ("/m/a[1]", "M?rz", r"a\[1\]/M?rz"),
        ("/m/d", "b[1]", r"d/b\[1\]"),
        ("/m/d", "b[2]", "d/b[2]"),
        ("/m/d", "../*/f", "*/f"),
        ("/part", "d", r"t\[1\]/d/*"),
        ("/flat", "b[1]", r"team-b\[1\]"),
        ("/flat", "a/*", "team-a/*"),
    ] {
        assert_eq!(resolve(here, text, Role::Pattern).unwrap().tree_pattern(), pattern, "{text} in {here}");
    }
}

#[test]
fn names_in_the_command_of_a_queue_are_literal_keys() {
    let resolve = |own, text: &str, role| {
        resolve_on(Simulated { here: Some("/m/d"), queue_key: Some(own) }, Some(text), role).unwrap()
    };
    for own in ["f", "/m/d/f", "../f", "s3://f", "s3://", "a*", "b[2]", ".", "a/."] {
        for text in [own.to_owned(), format!("s3://{own}")] {
            for role in [Role::Entry, Role::Source, Role::Target, Role::Rule, Role::Pattern] {
                let name = resolve(own, &text, role);
                assert_eq!((name.text(), name.has_wildcard()), (own, false), "{text} as {role:?}");
            }
        }
    }
    assert_eq!(resolve("b[2]", "b[2].*", Role::Pattern).pattern(), r"b\[2\].*");
    assert_eq!(resolve("f", "out/*", Role::Pattern).pattern(), "out/*");
}

#[test]
fn printed_names_have_the_given_form_and_lead_back_to_their_keys() {
    for (here, text, key, printed) in [
        ("/local", "d", "d/f", "d/f"),
        ("/local", "", "/m/f", "s3:///m/f"),
        ("/local", "", "in/f", "s3://in/f"),
        ("/local", "", "s3://f", "s3://s3://f"),
        ("/local", "in", "d/sub/", "in/sub/"),
        ("/local", "/m/d", "d/../../f", "/m/d/..%key/..%key/f"),
        ("/local", "/m/d", "other", "/m/other"),
        ("/m/d", "s3://d", "d/f", "s3://d/f"),
        ("/m/d", ".", "d/f", "./f"),
        ("/m/d", "*", "d/x%file", "x%file%key"),
        ("/m/d", "*", "d/-r", "./-r"),
        ("/local", "", "-r", "s3://-r"),
        ("/flat", "*", "team--r", "./-r"),
        ("/m/d/sub", "f", "d/f", "../f"),
        ("/part", "d", "outside", "s3://outside"),
        ("/volume", ".", "v/a//b", "./a/%key/b"),
        ("/flat", "a", "team-a/b", "a/b"),
    ] {
        assert_eq!(resolve(here, text, Role::Pattern).unwrap().show(key), printed, "{text} in {here}");
        assert_eq!(resolve(here, printed, Role::Entry).unwrap().text(), key, "{printed} in {here}");
    }
    assert_eq!(resolve("/flat", ".", Role::Entry).unwrap().show("team-a/b"), "./a%2Fb");
    assert_eq!(resolve("/flat", "*", Role::Pattern).unwrap().show("team-../b"), "..%2Fb");
    assert_eq!(resolve("/m/d", "f", Role::Entry).unwrap().operand("d/-a b"), "'./-a b'");
}
