//! Tests of the whole command line.

mod help_examples;
mod json_fields;

use clap::{CommandFactory, Parser};

use crate::commands::Arguments;
use crate::parser::parse;

fn parses(line: &str) -> bool {
    Arguments::try_parse_from(line.split(' ')).is_ok()
}

#[test]
fn command_definitions_are_consistent() {
    Arguments::command().debug_assert();
}

#[test]
fn documented_command_lines_parse() {
    for line in [
        "cairn dev",
        "cairn dev --dir /d --masters 3 --nodes 6 --layout 4+2 --base-port 7000 --mount /m --daemon --cell-size 64KiB --overwrite worm",
        "cairn dev stop --dir /d",
        "cairn dev --dir /d stop",
        "cairn dev status --dir /d --json",
        "cairn heal status --json",
        "cairn queue create ocr scans/*.png --existing --worker scanner --removals --settle 5s --attempts 3 --retry-delay 1m",
        "cairn queue run ocr --jobs 4 --timeout 0 --until-empty -- tesseract - - --psm 1",
        "cairn queue skip ocr --all",
        "cairn scrub status --json",
        "cairn scrub start",
        "cairn scrub start node-1 node-2 --rate 10MiB --json",
        "cairn dev kill --dir /d node-3",
        "cairn dev start node-3",
        "cairn master --config /f",
        "cairn master --config /f --insecure --log debug --log-format json",
        "cairn master leader",
        "cairn master leader --json --masters a:1",
        "cairn master list --json",
        "cairn master add a:4 --timeout 5s",
        "cairn master add a:4 --no-wait --json",
        "cairn master remove 3",
        "cairn master transfer-leader 2 --json",
        "cairn node --config /f --insecure",
        "cairn master --config /f --http 127.0.0.1:9101",
        "cairn node --config /f --http 127.0.0.1:9102",
        "cairn mount /m -o http=127.0.0.1:9103,insecure",
        "cairn node list --json",
        "cairn node drain node-3",
        "cairn node drain node-3 --yes --json",
        "cairn node undrain node-3",
        "cairn node maintenance node-3 --for 10m",
        "cairn node rebalance",
        "cairn node rebalance stop --json",
        "cairn node remove node-3 --yes --force --json",
        "cairn mount /m -o allow_other,layout=6+3 --masters a:1,b:2 --daemon",
        "cairn mount /m --prefix photos/ --access-key /k",
        "cairn umount /m",
        "cairn put f",
        "cairn put - key --json",
        "cairn get key",
        "cairn get key -",
        "cairn cat key other --offset 5 --length 64KiB",
        "cairn ls",
        "cairn ls photo* -l -h --json",
        "cairn stat key --json",
        "cairn rm a b -f",
        "cairn mv a b -n",
        "cairn watch",
        "cairn watch photo* --json",
        "cairn fsck",
        "cairn fsck --deep --json",
        "cairn master backup /b --json",
        "cairn master restore --config /f /b",
        "cairn backup create /d --keep 7 --json",
        "cairn backup verify /d",
        "cairn backup restore /d --overwrite",
        "cairn orphans list --json",
        "cairn orphans adopt a b",
        "cairn orphans adopt --all",
        "cairn orphans delete --yes",
        "cairn kv get key --json",
        "cairn kv put key -",
        "cairn kv append key -x --json",
        "cairn config check /f",
        "cairn config reference node",
        "cairn debug bundle",
        "cairn debug bundle /f.tar --dir /d",
        "cairn security init",
        "cairn security init /d",
        "cairn access-key create web --read photos/ --all mine/ --authority /a --output /k --access-key /admin",
        "cairn access-key create boss --administrator",
        "cairn access-key rotate web -o /k",
        "cairn access-key list --json",
        "cairn access-key disable web",
        "cairn access-key enable web",
        "cairn access-key create web --all web/ --expires 90d",
        "cairn access-key enable web --expires never",
        "cairn security certificate --authority /a --json",
        "cairn security trust --authority /a /k /l",
        "cairn security distrust --authority /a /k --json",
        "cairn settings set --log-deletions on",
        "cairn dev --secure",
        "cairn dev --s3 --secure --mount /m --daemon",
        "cairn s3 --config /f --insecure --http 127.0.0.1:9104 --log-format json",
        "cairn config reference s3",
        "cairn access-key create web --all web/ --s3 --json",
        "cairn access-key rotate web --s3",
        "cairn access-key s3-secret web --remove",
        "cairn settings",
        "cairn settings --json --masters a:1",
        "cairn settings set --layout 6+3 --overwrite worm --json",
        "cairn settings set --cell-size 128KiB --stripe-size 32MiB --collection-grace 1h --repair-grace 30m",
        "cairn status --json",
        "cairn ready",
        "cairn ready --wait --timeout 5s",
        "cairn ready --wait --redundant",
        "cairn recode --exposed",
        "cairn completions bash",
    ] {
        assert!(parses(line), "{line}: {}", Arguments::try_parse_from(line.split(' ')).unwrap_err());
    }
}

#[test]
fn key_is_an_alias_of_access_key() {
    for rest in [
        "create web --all web/ --s3",
        "rotate web -o /k",
        "import web --read web/",
        "s3-secret web --remove",
        "list --json",
        "disable web",
        "enable web --expires never",
    ] {
        let [alias, name] = ["key", "access-key"].map(|command| {
            let line = format!("cairn --access-key /admin {command} {rest}");
            format!("{:?}", parse(line.split(' ').map(Into::into)).unwrap())
        });
        assert_eq!(alias, name);
    }
}

#[test]
fn invalid_command_lines_are_refused() {
    for line in [
        "cairn",
        "cairn master",
        "cairn master add",
        "cairn queue create webhook:a *",
        "cairn queue run ocr ./ocr.sh",
        "cairn queue run ocr --jobs 0 -- ./ocr.sh",
        "cairn queue skip ocr",
        "cairn master remove three",
        "cairn node",
        "cairn s3",
        "cairn access-key create web --s3",
        "cairn node drain",
        "cairn node maintenance node-3",
        "cairn node maintenance node-3 --for ever",
        "cairn node rebalance perhaps",
        "cairn put",
        "cairn cat",
        "cairn rm",
        "cairn backup create /d --keep 0",
        "cairn orphans adopt",
        "cairn orphans adopt --all a",
        "cairn mv a",
        "cairn ls --deleted --at 10m",
        "cairn ls --since 10m",
        "cairn revert a",
        "cairn rm --yes a",
        "cairn quota set a/",
        "cairn watch a b",
        "cairn dev --layout 4",
        "cairn dev --nodes many",
        "cairn dev kill",
        "cairn mount /m -o sync_never",
        "cairn cat k --offset minus",
        "cairn ready --timeout 5s",
        "cairn ready --wait --timeout soon",
        "cairn settings set",
        "cairn settings set --layout 6",
        "cairn recode",
        "cairn recode --exposed --layout 2+2",
        "cairn settings set --overwrite sometimes",
        "cairn settings --json set --layout 6+3",
        "cairn completions tea",
        "cairn fly",
    ] {
        assert!(!parses(line), "{line}");
    }
}
