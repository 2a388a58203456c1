use std::time::Duration;

use cairn_proto::wire;

use super::{Config, InvalidConfig, LogOptions};

fn config(lines: &str) -> Config {
    let members = "[[members]]\nid = 1\nname = \"master-1\"\naddress = \"127.0.0.1:7001\"\n";
    let text = format!("id = 1\nname = \"master-1\"\ndir = \"d\"\n{lines}\n{members}");
    toml::from_str(&text).unwrap()
}

#[test]
fn minimal_config_uses_defaults() {
    let config = config("listen = \"127.0.0.1:7001\"");
    let settings = config.settings().unwrap();
    assert_eq!(settings.cluster, wire::ClusterSettings::default(), "omitted cluster settings must stay unset");
    assert_eq!(settings.session_timeout, Duration::from_secs(30));
    assert_eq!(settings.open_file_timeout, Duration::from_mins(10));
    assert_eq!(config.own_member().unwrap().address, "127.0.0.1:7001");
    assert!(config.listen_address().unwrap().ip().is_loopback());
}

#[test]
fn optional_settings_are_parsed() {
    let config = config(
        "listen = \"127.0.0.1:0\"\nlayout = \"2+1\"\ncell_size = \"128KiB\"\nstripe_size = \"32MiB\"\n\
         placement = \"best-fit\"\noverwrite = \"worm\"\nmin_free_space = \"1GiB\"\n\
         timing = { session_timeout = \"10s\", collection_grace = \"10s\", repair_grace = \"1h\" }",
    );
    let settings = config.settings().unwrap();
    let cluster = wire::ClusterSettings {
        data: Some(2),
        code: Some(1),
        cell_size_bytes: Some(128 << 10),
        stripe_size_bytes: Some(32 << 20),
        overwrite: Some(wire::OverwritePolicy::Worm.into()),
        collection_grace_ms: Some(10_000),
        repair_grace_ms: Some(3_600_000),
        log_deletions: None,
        public_access: None,
        requires_encryption: None,
        automatic_layout: None,
        history_ms: None,
    };
    assert_eq!(settings.cluster, cluster);
    assert_eq!(settings.session_timeout, Duration::from_secs(10));
}

#[test]
fn non_loopback_address_requires_insecure() {
    let refused = config("listen = \"0.0.0.0:7001\"").listen_address().unwrap_err();
    assert!(matches!(refused, InvalidConfig::NotLoopback { .. }));
    assert!(refused.to_string().contains("--insecure"), "{refused}");
    assert!(config("listen = \"0.0.0.0:7001\"\ninsecure = true").listen_address().is_ok());
    let nonsense = Config { listen: "nonsense".to_owned(), ..config("listen = '127.0.0.1:0'") };
    assert!(matches!(nonsense.listen_address(), Err(InvalidConfig::Listen { .. })));
}

#[test]
fn config_with_invalid_layout_timing_or_member_id_is_rejected() {
    let layout = config("listen = \"127.0.0.1:0\"\nlayout = \"0+2\"").settings();
    assert!(matches!(layout, Err(InvalidConfig::Layout(_))));
    let timing = config("listen = \"127.0.0.1:0\"\ntiming = { node_dead = \"1s\" }").settings();
    assert!(matches!(timing, Err(InvalidConfig::Timing(_))));
    let mut other = config("listen = \"127.0.0.1:0\"");
    other.id = 7;
    assert!(matches!(other.own_member(), Err(InvalidConfig::Members(_))));
}

#[test]
fn invalid_lease_timing_error_names_the_setting() {
    let refused = |timing: &str| {
        let settings = config(&format!("listen = \"127.0.0.1:0\"\ntiming = {{ {timing} }}")).settings();
        settings.err().map(|error| error.to_string())
    };
    assert_eq!(refused("lease_period = \"2s\", lease_extension = \"1s\""), None);
    for (timing, name) in [
        ("lease_period = \"2s\", lease_extension = \"1001ms\"", "lease_extension"),
        ("lease_extension = \"0s\"", "lease_extension"),
        ("lease_buffer = \"0s\"", "lease_buffer"),
    ] {
        let why = refused(timing).unwrap_or_else(|| panic!("{timing} was accepted"));
        assert!(why.contains(&format!("timing: {name} must be above 0")), "{timing}: {why}");
    }
}

#[test]
fn log_retention_is_validated() {
    let bounds = |keep: u64, every: u64| {
        let log = format!("log = {{ keep_entries = {keep}, snapshot_every_entries = {every} }}");
        config(&format!("listen = \"127.0.0.1:0\"\n{log}")).log_options()
    };
    assert_eq!(bounds(1000, 500).unwrap().keep_entries, 1000);
    assert_eq!(config("listen = \"127.0.0.1:0\"").log_options().unwrap(), LogOptions::default());
    for (keep, every) in [(1000, 0), (1000, 99), (499, 500), (u64::MAX, 500), (u64::MAX, u64::MAX)] {
        assert!(matches!(bounds(keep, every), Err(InvalidConfig::Log)), "{keep} {every}");
    }
}

#[test]
fn exactly_one_of_members_and_join_is_required() {
    let joining = |lines: &str| -> Config {
        let text = format!("id = 4\nname = \"master-4\"\ndir = \"d\"\nlisten = \"127.0.0.1:7004\"\n{lines}");
        toml::from_str(&text).unwrap()
    };
    assert_eq!(joining("join = [\"a:1\"]").own_member().unwrap().address, "127.0.0.1:7004");
    let named = joining("join = [\"a:1\"]\naddress = \"master-4.example:7004\"");
    assert_eq!(named.own_member().unwrap().address, "master-4.example:7004");
    assert!(matches!(joining("").own_member(), Err(InvalidConfig::Members(_))));
    let both = config("listen = \"127.0.0.1:0\"\njoin = [\"a:1\"]");
    assert!(matches!(both.own_member(), Err(InvalidConfig::Members(_))));
}

#[test]
fn alternative_spellings_are_accepted() {
    let config = config(
        "listen = ' http://127.0.0.1:0'\nlayout = '4 + 2'\ncell_size = '64K'\noverwrite = 'WORM'\n\
         placement = 'Best_Fit'\nrepair_bandwidth = '100MB/s'\ndatacenter_labels = ['dc, site']",
    );
    let settings = config.settings().unwrap();
    assert_eq!(config.listen, "127.0.0.1:0");
    assert_eq!((settings.cluster.data(), settings.cluster.code(), settings.cluster.cell_size_bytes()), (4, 2, 65_536));
    assert_eq!(settings.cluster.overwrite(), wire::OverwritePolicy::Worm);
    assert_eq!((settings.score, settings.repair.bytes_per_second), (super::Score::BestFit, 100_000_000));
    assert_eq!(settings.datacenter_labels, ["dc", "site"]);
}

#[test]
fn zero_repair_bandwidth_is_unlimited() {
    let rate = |line| config(&format!("listen = '127.0.0.1:0'\n{line}")).settings().unwrap().repair.bytes_per_second;
    assert_eq!([rate("repair_bandwidth = '0'"), rate("repair_bandwidth = 0")], [rate(""); 2]);
}
