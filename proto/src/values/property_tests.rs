//! Properties of the parsers, on inputs drawn from a fixed seed. `CAIRN_SEED` selects another one.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytesize::ByteSize;
use cairn_codec::Layout;
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, Strategy, any};
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use proptest::{prop_assert, prop_assert_eq, proptest};

use super::{address, addresses, bandwidth, block_size, capacity, duration, labels, listen_address, size};
use crate::wire::Label;

const BLANKS: &[&str] = &["", " ", "  ", "\t", "\u{a0}"];
const SEPARATORS: &[&str] = &[",", ", ", " ", ";", " ,\n"];
const SIZE_UNITS: &[(&str, u64)] =
    &[("B", 1), ("kB", 1000), ("MB", 1_000_000), ("GB", 1_000_000_000), ("KiB", 1 << 10), ("TiB", 1 << 40)];
const TIME_UNITS: &[(&str, u64)] = &[("s", 1), ("Sec", 1), ("m", 60), ("MIN", 60), ("H", 3600), ("days", 86_400)];
/// Fragments of valid and invalid values, from which random inputs are built.
const FRAGMENTS: &str =
    "0|1|64|7001|18446744073709551615|.|,|;| |=|:|::|+|-|/|/s|[|]|%|http://|a|K|M|iB|B|b|s|ns|y|µ|ä|\0";

fn config() -> ProptestConfig {
    let seed = std::env::var("CAIRN_SEED").map_or(1, |seed| seed.parse().expect("CAIRN_SEED is a number"));
    ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..Default::default() }
}

fn noise() -> impl Strategy<Value = String> {
    vec(select(FRAGMENTS.split('|').collect::<Vec<_>>()), 0..7).prop_map(|fragments| fragments.concat())
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn size_is_its_number_times_its_unit(
        number in 1..1_000_000_u64, (unit, factor) in select(SIZE_UNITS), blank in select(BLANKS), lower: bool,
    ) {
        let unit = if lower { unit.to_lowercase() } else { unit.to_owned() };
        let text = format!("{blank}{number}{blank}{unit}{blank}");
        for parsed in [size(&text), block_size(&text), capacity(&text), bandwidth(&text), bandwidth(&format!("{text}/s"))] {
            prop_assert_eq!(parsed, Ok(ByteSize(number * factor)));
        }
    }

    #[test]
    fn duration_is_the_sum_of_its_parts(parts in vec((0..10_000_u64, select(TIME_UNITS)), 1..4), blank in select(BLANKS)) {
        let texts: Vec<String> = parts.iter().map(|(number, (unit, _))| format!("{number}{blank}{unit}")).collect();
        let seconds = parts.iter().map(|(number, (_, factor))| number * factor).sum();
        prop_assert_eq!(duration(&texts.join(blank)), Ok(Duration::from_secs(seconds)));
        let ambiguous = format!("{}{blank}5M", texts.join(blank));
        prop_assert!(duration(&ambiguous).is_err());
    }

    #[test]
    fn address_list_survives_any_separator(
        peers in vec((any::<IpAddr>(), 1..=u16::MAX), 0..4),
        separator in select(SEPARATORS),
        scheme in select(&["", "http://"][..]),
    ) {
        let plain: Vec<String> = peers.into_iter().map(|peer| SocketAddr::from(peer).to_string()).collect();
        let typed: Vec<String> = plain.iter().map(|peer| format!("{scheme}{peer}")).collect();
        prop_assert_eq!(addresses(&typed.join(separator)), Ok(plain));
    }

    #[test]
    fn labels_survive_any_separator(
        pairs in vec(("[a-z]{1,6}", "[a-zA-Z0-9ä:/._-]{1,6}"), 0..5), separator in select(SEPARATORS), blank in select(BLANKS),
    ) {
        let typed: Vec<String> = pairs.iter().map(|(key, value)| format!("{key}{blank}={blank}{value}")).collect();
        let meant: Vec<Label> = pairs.into_iter().map(|(key, value)| Label { key, value }).collect();
        prop_assert_eq!(labels(&typed.join(separator)), Ok(meant));
    }

    #[test]
    fn layout_ignores_blanks(data in 1..200_usize, code in 0..55_usize, blank in select(BLANKS)) {
        let layout: Layout = format!("{blank}{data}{blank}+{blank}{code}{blank}").parse().unwrap();
        prop_assert_eq!((layout.data(), layout.code()), (data, code));
    }

    /// Releases up to 7cf1506 parsed configuration files directly with these two libraries.
    #[test]
    fn accepted_input_matches_bytesize_and_humantime(text in noise()) {
        for parsed in [size(&text), capacity(&text), bandwidth(&text)] {
            if let (Ok(parsed), Ok(earlier)) = (parsed, text.parse::<ByteSize>()) {
                prop_assert_eq!(parsed, earlier);
            }
        }
        if let Ok(parsed) = duration(&text) && let Ok(earlier) = humantime::parse_duration(&text) {
            prop_assert_eq!(parsed, earlier);
        }
    }

    #[test]
    fn parsed_output_is_canonical(text in noise()) {
        for parse in [address, listen_address] {
            if let Ok(canonical) = parse(&text) {
                prop_assert_eq!(parse(&canonical), Ok(canonical));
            }
        }
        for label in labels(&text).unwrap_or_default() {
            prop_assert_eq!(labels(&format!("{}={}", label.key, label.value)), Ok(vec![label]));
        }
    }
}
