use std::fmt::Debug;
use std::time::Duration;

use bytesize::ByteSize;

use super::{
    InvalidValue, address, addresses, bandwidth, block_size, capacity, choice, duration, label_keys, labels,
    listen_address, listen_socket, period, size, storage_limit, switch,
};

/// Checks that each text is refused with a message that contains the hint.
#[track_caller]
fn assert_refused<T: Debug>(parse: fn(&str) -> Result<T, InvalidValue>, cases: &[(&str, &str)]) {
    for (text, hint) in cases {
        let message = parse(text).expect_err(text).to_string();
        assert!(message.contains(hint), "{text}: {message}");
    }
}

#[test]
fn sizes_are_decimal_unless_the_unit_has_an_i() {
    for (text, bytes) in [("0", 0), ("500", 500), ("20M", 20_000_000), (" 1.5 kB ", 1500), ("64kib", 65_536)] {
        assert_eq!(size(text), Ok(ByteSize(bytes)), "{text}");
    }
    assert_refused(size, &[("", "64KiB"), ("1,5GB", "1.5TB"), ("-1", "not a size"), ("99EiB", "too large")]);
}

#[test]
fn lone_letter_of_a_cell_or_stripe_size_is_binary() {
    for (text, bytes) in [("64K", 65_536), ("64 k ", 65_536), ("32M", 32 << 20), ("64kB", 64_000), ("4096", 4096)] {
        assert_eq!(block_size(text), Ok(ByteSize(bytes)), "{text}");
    }
}

#[test]
fn small_capacity_needs_a_unit() {
    for (text, bytes) in [("500B", 500), ("0B", 0), ("1048576", 1 << 20), ("2TB", 2_000_000_000_000)] {
        assert_eq!(storage_limit(text), Ok(ByteSize(bytes)), "{text}");
    }
    assert_eq!(capacity("0"), Ok(ByteSize(0)));
    assert_refused(storage_limit, &[("500", "500GiB"), ("1048575", "no unit"), ("0", "omit the limit")]);
}

#[test]
fn bandwidth_is_bytes_per_second_and_zero_is_unlimited() {
    for text in ["100MB/s", "100 MB / sec", "100M", "100mb/S", "100MBps", "100000000"] {
        assert_eq!(bandwidth(text), Ok(ByteSize::mb(100)), "{text}");
    }
    for text in ["0", "0MB/s", "Unlimited"] {
        assert_eq!(bandwidth(text), Ok(ByteSize(0)), "{text}");
    }
    assert_refused(bandwidth, &[("100Mb/s", "bits"), ("1Gbit/s", "bits"), ("100mbps", "bits"), ("100", "100MB/s")]);
    assert_refused(bandwidth, &[("1GB/h", "not a bandwidth"), ("0.5B", "less than one byte")]);
}

#[test]
fn durations_need_an_unambiguous_unit() {
    for (text, seconds) in [("0", 0), ("10m", 600), (" 10 MIN ", 600), ("1H 30m", 5400), ("1Month", 2_630_016)] {
        assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
    }
    assert_refused(duration, &[("10M", "10m or 10months?"), ("1h5M2s", "1h5m2s or 1h5months2s?"), ("30", "30s")]);
    assert_refused(duration, &[("1 30m", "not a duration"), ("1:30", "not a duration"), ("999999y", "too long")]);
    assert_refused(period, &[("0s", "without pause"), ("0", "without pause")]);
}

#[test]
fn addresses_are_reduced_to_host_and_port() {
    for text in ["a:1,b:2", " a:1 , b:2, ", "a:1 b:2", "a:1;b:2", "http://a:1/,HTTP://b:2"] {
        assert_eq!(addresses(text).unwrap(), ["a:1", "b:2"], "{text}");
    }
    for text in ["[::1]:7001", "[fe80::1%eth0]:1", "Master_1.example.:7001", "10.0.0.1:65535"] {
        assert_eq!(address(text).unwrap(), text);
    }
    assert_refused(address, &[("host", "host:port"), ("[::1]", "host:port"), ("a:70010", "65535"), ("a:0", "port 0")]);
    assert_refused(address, &[("a:1,b:2", "single"), ("https://a:1", "scheme"), ("::1:7001", "[::1]:7001")]);
    assert_refused(address, &[(":1", "host"), ("10.0.0.256:1", "host"), ("010.0.0.1:1", "host"), ("a:1/x", "port")]);
}

#[test]
fn listen_address_may_have_port_zero() {
    assert_eq!(listen_address(" http://localhost:0").unwrap(), "localhost:0");
    assert_eq!(listen_socket(":::7011").unwrap().to_string(), "[::]:7011");
    assert_refused(listen_socket, &[("localhost:7011", "IP address")]);
}

#[test]
fn labels_are_split_and_trimmed() {
    let pairs = |text| -> Vec<String> {
        labels(text).unwrap().iter().map(|label| format!("{}|{}", label.key, label.value)).collect()
    };
    for text in ["dc=a,rack=r1", "dc=a rack=r1", " dc = a  rack = r1 ", "dc=a; rack=r1,", r#"dc="a", 'rack'=r1"#] {
        assert_eq!(pairs(text), ["dc|a", "rack|r1"], "{text}");
    }
    assert_eq!(pairs("data center=New York, rack=r1"), ["data center|New York", "rack|r1"]);
    assert_refused(labels, &[("rack", "key=value"), ("dc=", "key=value"), ("=a", "key=value"), ("dc=a,r1", "r1")]);
    assert_refused(labels, &[("dc=a/rack=r1", "commas"), ("dc=New York rack=r1", "commas"), ("dc= rack=r1", "commas")]);
    assert_refused(labels, &[("'dc=a' 'rack=r1'", "key=value"), ("dc=''", "key=value")]);
    assert_eq!(labels("dc=Washington, DC").unwrap()[0].value, "Washington, DC");
    assert_eq!(label_keys("dc, region").unwrap(), ["dc", "region"]);
    assert_refused(label_keys, &[("dc=a", "only its key")]);
}

#[test]
fn names_and_switches_ignore_case() {
    assert_eq!([choice("WORM"), choice(" LZ4 "), choice("Best_Fit")], ["worm", "lz4", "best-fit"]);
    assert_eq!(["TRUE", "1", "off", "No"].map(switch), [Ok(true), Ok(true), Ok(false), Ok(false)]);
    assert_refused(switch, &[("maybe", "true or false")]);
}
