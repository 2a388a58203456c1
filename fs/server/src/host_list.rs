use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use cairn_proto::values;
use serde::{Deserialize, Serialize};

/// The only host of a server that is started without a list.
pub(crate) const LOOPBACK_HOST: &str = "127.0.0.1";
/// Maximum length of the list. A starting server contacts all hosts concurrently.
const MAX_HOSTS: usize = 256;

/// The names or addresses of a cluster's hosts, in the operator's order. Never empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Entries")]
pub struct HostList(Vec<String>);

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a list of hosts, or one string with commas")]
enum Entries {
    Text(String),
    List(Vec<String>),
}

impl HostList {
    pub(crate) fn all(&self) -> &[String] {
        &self.0
    }

    /// Collects hosts that are distinct and were parsed before. The first `MAX_HOSTS` must include at least one.
    pub(crate) fn of_valid<'a>(hosts: impl IntoIterator<Item = &'a String>) -> Self {
        Self(hosts.into_iter().take(MAX_HOSTS).cloned().collect())
    }

    /// Returns the list with `new` in place of `old`.
    pub(crate) fn renamed(&self, old: &str, new: &str) -> Self {
        Self(self.0.iter().map(|host| if host == old { new } else { host }.to_owned()).collect())
    }

    pub(crate) fn is_default(&self) -> bool {
        self.0 == [LOOPBACK_HOST]
    }

    /// Returns true if both lists have the same hosts, in any order.
    pub(crate) fn has_same_hosts(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.iter().all(|host| other.0.contains(host))
    }
}

impl Default for HostList {
    fn default() -> Self {
        Self(vec![LOOPBACK_HOST.to_owned()])
    }
}

/// Parses one host, and returns it in lower case and in the form that precedes `:port`.
pub fn parse_host(text: &str) -> Result<String, String> {
    let host = match text.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(address) => format!("[{address}]"),
        Err(_) => text.to_ascii_lowercase(),
    };
    let address = format!("{host}:1");
    if values::address(&address).is_ok_and(|parsed| parsed == address) && !["0.0.0.0", "[::]"].contains(&&*host) {
        Ok(host)
    } else {
        Err(format!("{text:?} is not a host; write a DNS name or an IP address, without a port"))
    }
}

impl FromStr for HostList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut hosts = Vec::new();
        for entry in text.split([',', ';']).flat_map(str::split_whitespace) {
            let host = parse_host(entry)?;
            if hosts.contains(&host) {
                return Err(format!("{host} is listed twice; list each host once"));
            }
            hosts.push(host);
        }
        if !(1..=MAX_HOSTS).contains(&hosts.len()) {
            return Err(format!("the list has {} hosts; list between 1 and {MAX_HOSTS}", hosts.len()));
        }
        Ok(Self(hosts))
    }
}

impl TryFrom<Entries> for HostList {
    type Error = String;

    fn try_from(entries: Entries) -> Result<Self, String> {
        match entries {
            Entries::Text(text) => text.parse(),
            Entries::List(list) => list.join(",").parse(),
        }
    }
}

impl fmt::Display for HostList {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.join(","))
    }
}

#[test]
fn hosts_are_normalized_or_refused() {
    assert_eq!("A, 10.0.0.2 fd00:0::3".parse::<HostList>().unwrap().to_string(), "a,10.0.0.2,[fd00::3]");
    for text in ["", "a,A", "a:7001", "http://a", "0.0.0.0", "::", "10.0.0.256", "/mnt/disk"] {
        assert!(text.parse::<HostList>().is_err(), "{text}");
    }
}
