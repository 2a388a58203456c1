//! Determines a node's host, which is its innermost failure domain unless its labels name one.

use std::net::IpAddr;

use cairn_proto::records::Node;

/// The key of the locality label that names a host.
pub(crate) const HOST_LABEL: &str = "host";

/// A node's locality labels, widest failure domain first.
pub(crate) type Locality = Vec<(String, String)>;

/// Returns the node's labels, followed by its host unless they name it.
pub(crate) fn locality_of(node: &Node) -> Locality {
    let host = labelled_host(node).is_none().then(|| (HOST_LABEL.to_owned(), host_of(node)));
    node.locality.iter().map(|label| (label.key.clone(), label.value.clone())).chain(host).collect()
}

/// Returns the value of the node's label `host`.
pub(crate) fn labelled_host(node: &Node) -> Option<&str> {
    node.locality.iter().find(|label| label.key == HOST_LABEL).map(|label| label.value.as_str())
}

/// Returns the node's host. Without a label it comes from the address, which nodes of every release report.
pub(crate) fn host_of(node: &Node) -> String {
    labelled_host(node).map_or_else(|| host_of_address(&node.address), str::to_owned)
}

/// Returns the host of a daemon's address, in one spelling.
pub(crate) fn host_of_address(address: &str) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    match host.trim_matches(['[', ']']).parse().map(|ip: IpAddr| ip.to_canonical()) {
        Ok(ip) if ip.is_loopback() || ip.is_unspecified() => "localhost".to_owned(),
        Ok(ip) => ip.to_string(),
        Err(_) => host.trim_end_matches('.').to_ascii_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::host_of_address;

    #[test]
    fn spellings_of_one_address_give_one_host() {
        assert_eq!(["127.0.0.2:1", "[::1]:2", "LocalHost:3"].map(host_of_address), ["localhost"; 3]);
        assert_eq!(["10.0.0.1:1", "[::ffff:10.0.0.1]:2"].map(host_of_address), ["10.0.0.1"; 2]);
        assert_eq!(["a.example:1", "A.example.:2"].map(host_of_address), ["a.example"; 2]);
    }
}
