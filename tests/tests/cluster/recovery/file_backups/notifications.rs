//! Goal: a restore and an undo return the notification rules of a bucket, or report them. Only an undo sends events.

use cairn_proto::records::NotificationRule;
use cairn_proto::wire::{BucketSetting, BucketSettingKind, Queue};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, wait};

use super::fixture::{Fixture, assert_stderr_contains, key};

const QUEUE: &str = "webhook:index";

fn rules(id: &str) -> BucketSetting {
    let events = vec!["s3:ObjectCreated:*".to_owned()];
    let rule = NotificationRule { id: id.to_owned(), target: "index".to_owned(), events, ..Default::default() };
    NotificationRule::setting(&[rule])
}

impl Fixture {
    fn with_notifying_bucket(options: ClusterOptions) -> Self {
        let fixture = Self::start(options);
        for name in ["photos/", "photos/a", "photos/b"] {
            fixture.put(name, b"");
        }
        fixture.runtime.block_on(fixture.client.create_queue(&Queue::for_webhook("index"), false)).unwrap();
        fixture.set_rules(&rules("saved"));
        fixture
    }

    fn set_rules(&self, rules: &BucketSetting) {
        self.runtime.block_on(self.client.set_bucket_setting(&key("photos/"), rules, None)).unwrap();
    }

    fn rules(&self) -> Option<BucketSetting> {
        let (marker, kinds) = (key("photos/"), [BucketSettingKind::Notification]);
        self.runtime.block_on(self.client.bucket_settings(&marker, &kinds)).unwrap().settings.pop()
    }

    fn waiting_keys(&self) -> Vec<String> {
        let files = self.runtime.block_on(self.client.queued_files(QUEUE, false, 10)).unwrap();
        let mut keys: Vec<String> = files.into_iter().map(|file| file.key).collect();
        keys.sort();
        keys
    }
}

#[test]
fn rules_follow_the_files_and_replace_others_only_with_overwrite() {
    let source = Fixture::with_notifying_bucket(ClusterOptions::small());
    source.backup("create", &[]).expect_success();

    let fixture = source.another(ClusterOptions::small());
    fixture.backup("restore", &["--no-bucket-settings"]).expect_success();
    assert_eq!((fixture.rules(), fixture.runtime.block_on(fixture.client.queues()).unwrap()), (None, Vec::new()));
    fixture.remove_all();
    assert_stderr_contains(&fixture.backup("restore", &[]).expect_success(), "the gateways need these webhooks: index");
    assert_eq!((fixture.rules(), fixture.waiting_keys()), (Some(rules("saved")), Vec::new()));
    fixture.backup("restore", &[]).expect_success();
    fixture.put("photos/later", b"");
    assert_eq!(fixture.waiting_keys(), ["photos/later"]);

    fixture.set_rules(&rules("changed"));
    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(4), "other notification rules");
    assert_eq!(fixture.rules(), Some(rules("changed")));
    fixture.backup("restore", &["--overwrite"]).expect_success();
    assert_eq!(fixture.rules(), Some(rules("saved")));

    source.set_rules(&NotificationRule::setting(&[]));
    source.backup("create", &[]).expect_success();
    fixture.backup("restore", &["--overwrite"]).expect_success();
    assert_eq!(fixture.rules(), Some(rules("saved")));
}

#[test]
fn access_key_restores_rules_only_for_a_webhook_that_has_a_queue() {
    let fixture = Fixture::with_notifying_bucket(ClusterOptions::small().secure());
    fixture.backup("create", &["--prefix", "photos/"]).expect_success();
    let (authority, team) =
        (fixture.cluster.credentials("authority"), fixture.cluster.scratch_dir("keys").join("team"));
    let [authority, team] = [&authority, &team].map(|path| path.to_str().unwrap());
    let create = ["access-key", "create", "team", "--authority", authority, "-o", team, "--all", "photos/"];
    fixture.cluster.run(&create).expect_success();
    fixture.remove_all();
    fixture.runtime.block_on(fixture.client.delete_queue(QUEUE)).unwrap();

    let restored = fixture.backup("restore", &["--access-key", team]).expect_code(1);
    assert_stderr_contains(&restored, "the webhook index has no queue; restore again as an administrator");
    assert_eq!((fixture.keys().len(), fixture.rules()), (3, None));
    fixture.runtime.block_on(fixture.client.create_queue(&Queue::for_webhook("index"), false)).unwrap();
    fixture.backup("restore", &["--access-key", team]).expect_success();
    assert_eq!(fixture.rules(), Some(rules("saved")));
}

#[test]
fn returning_bucket_reports_its_files_or_its_missing_rules() {
    let fixture = Fixture::with_notifying_bucket(ClusterOptions::small());
    let run = |line: &str| fixture.cluster.run(&line.split(' ').collect::<Vec<_>>());
    run("snapshot create before").expect_success();
    assert_stderr_contains(&run("mv -r photos/ moved/").expect_code(1), "notification");
    for command in ["undo --yes", "undelete -r photos", "revert -r photos/ --at before --yes"] {
        run("rm -r photos/").expect_success();
        assert_eq!(fixture.waiting_keys(), [""; 0]);
        run(command).expect_success();
        assert_eq!(fixture.rules(), Some(rules("saved")), "{command}");
        wait::until_true(command, COMMAND_DEADLINE, || fixture.waiting_keys() == ["photos/a", "photos/b"]);
    }
    run("rm -r photos/").expect_success();
    run(&format!("queue delete {QUEUE}")).expect_success();
    assert_stderr_contains(&run("undelete -r photos").expect_code(5), "stays without its notification");
    assert_eq!((fixture.keys().len(), fixture.rules()), (3, None));
}
