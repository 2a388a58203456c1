use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use super::InvalidValue;

/// The port of a master whose address has none.
const MASTER_PORT: u16 = 7001;

/// Parses a peer's address and returns it as `host:port`, without whitespace, `http://` or a trailing slash.
pub fn address(text: &str) -> Result<String, InvalidValue> {
    let (host, port) = host_and_port(text)?;
    if is_ipv6(host) {
        return Err(InvalidValue::new(text, format!("is ambiguous; write an IPv6 address as [{host}]:{port}")));
    }
    if port.parse() == Ok(0_u16) {
        return Err(InvalidValue::new(text, "has port 0; write the port on which the daemon listens"));
    }
    Ok(format!("{host}:{port}"))
}

/// Parses a list of the masters' [`address`]es, separated by commas, semicolons or whitespace. The port of each may be
/// omitted.
pub fn addresses(text: &str) -> Result<Vec<String>, InvalidValue> {
    text.split(is_separator).filter(|entry| !entry.is_empty()).map(master_address).collect()
}

fn master_address(text: &str) -> Result<String, InvalidValue> {
    // A number is a port without its host, and an IPv6 address without brackets may end in a port.
    let is_only_host = is_host(text) && !is_ipv6(text) && !text.bytes().all(|byte| byte.is_ascii_digit());
    if is_only_host { Ok(format!("{text}:{MASTER_PORT}")) } else { address(text) }
}

/// Parses a listen address. Unlike [`address`], it accepts port 0 and IPv6 addresses without brackets.
pub fn listen_address(text: &str) -> Result<String, InvalidValue> {
    let (host, port) = host_and_port(text)?;
    Ok(if is_ipv6(host) { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

/// Parses a [`listen_address`] whose host is an IP address.
pub fn listen_socket(text: &str) -> Result<SocketAddr, InvalidValue> {
    let named = |_| InvalidValue::new(text, "has a host name; write an IP address, such as 127.0.0.1:7011");
    listen_address(text)?.parse().map_err(named)
}

fn is_separator(character: char) -> bool {
    character.is_whitespace() || matches!(character, ',' | ';')
}

/// Splits an address into host and port. Neither is normalized, because masters compare member addresses with stored
/// ones.
fn host_and_port(text: &str) -> Result<(&str, &str), InvalidValue> {
    let invalid = |why: &str| Err(InvalidValue::new(text, why));
    let trimmed = text.trim();
    if trimmed.contains(is_separator) {
        return invalid("is not a single address; write one host:port, without spaces");
    }
    let authority = match trimmed.split_once("://") {
        None => trimmed,
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
        Some(_) => return invalid("has an unsupported scheme; write host:port (credentials turn encryption on)"),
    };
    let authority = authority.strip_suffix('/').unwrap_or(authority);
    let Some((host, port)) = authority.rsplit_once(':').filter(|(_, port)| !port.is_empty() && !port.ends_with(']'))
    else {
        return invalid("is not of the form host:port; write both, such as 10.0.0.1:7001");
    };
    if !port.bytes().all(|byte| byte.is_ascii_digit()) || port.parse::<u16>().is_err() {
        return invalid("does not end in a valid port; write host:port with a port up to 65535");
    }
    if !is_host(host) {
        return invalid("has no valid host; write a DNS name or an IP address, such as 10.0.0.1:7001 or [::1]:7001");
    }
    Ok((host, port))
}

fn is_host(host: &str) -> bool {
    if let Some(inner) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return is_ipv6(inner);
    }
    // The resolver would read 010.0.0.1 as octal, and look 10.0.0.256 up as a name.
    if host.split('.').count() == 4 && host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return host.parse::<Ipv4Addr>().is_ok();
    }
    is_ipv6(host) || is_name(host)
}

fn is_ipv6(host: &str) -> bool {
    let address = host.split_once('%').filter(|(_, zone)| is_name(zone)).map_or(host, |(address, _)| address);
    address.parse::<Ipv6Addr>().is_ok()
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

#[test]
fn port_of_a_master_may_be_omitted() {
    assert_eq!(addresses("a, 10.0.0.2 [::1] b:8001").unwrap(), ["a:7001", "10.0.0.2:7001", "[::1]:7001", "b:8001"]);
    for text in ["7001", "a:", "fd00::1", "10.0.0.256"] {
        assert!(addresses(text).is_err(), "{text}");
    }
}
