use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use cairn_client::{Client, ClientError};
use cairn_proto::values;
use chrono::Utc;

use crate::arguments::time_parser::parse_future_time;

const EXPECTED: &str =
    "expected a duration (90d), a time in UTC or with a zone (2031-05-01, 2031-05-01 12:00+02:00), or never";

/// The value of `--expires`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    Never,
    After(Duration),
    /// An absolute time, measured from the Unix epoch.
    At(Duration),
}

impl FromStr for Expiry {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        if text.eq_ignore_ascii_case("never") {
            return Ok(Self::Never);
        }
        if let Some(time) = parse_future_time(text, &Utc::now())? {
            return Ok(Self::At(time.duration_since(UNIX_EPOCH).unwrap_or_default()));
        }
        match values::duration(text) {
            Ok(duration) if !duration.is_zero() => Ok(Self::After(duration)),
            Ok(_) => Err(EXPECTED.to_owned()),
            Err(error) => Err(format!("{EXPECTED}: {error}")),
        }
    }
}

impl Expiry {
    /// Returns the value for `AccessKey::expires_at_ms`. A duration starts at the elected master's current time.
    pub(super) async fn resolve(self, client: &Client) -> Result<u64, ClientError> {
        let now_ms = if self == Self::Never { 0 } else { client.access_clock_ms().await? };
        Ok(self.unix_ms(now_ms))
    }

    pub(super) fn unix_ms(self, now_ms: u64) -> u64 {
        let whole_ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        match self {
            Self::Never => 0,
            Self::After(duration) => now_ms.saturating_add(whole_ms(duration)),
            // Use at least 1, because 0 means "never expires".
            Self::At(time) => whole_ms(time).max(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Expiry;

    #[test]
    fn expiry_parses_duration_time_and_never() {
        let at = |text: &str| text.parse::<Expiry>().map(|expiry| expiry.unix_ms(5));
        assert_eq!([at("never"), at("Never"), at("90s"), at(" 1d ")], [Ok(0), Ok(0), Ok(90_005), Ok(86_400_005)]);
        assert_eq!(
            [at("1970-01-02"), at("1970-01-02T00:00:00Z"), at("1970-01-02 00:00:00")],
            [const { Ok(86_400_000) }; 3]
        );
        assert_eq!([at("1970-01-02T02:00:00.0+02:00"), at("1970-01-01 19:00-05")], [const { Ok(86_400_000) }; 2]);
        assert_eq!(at("1970-01-01"), Ok(1));
        for refused in ["", "0", "0s", "30", "10M", "01/02/2031", "31-05-01"] {
            assert!(at(refused).is_err(), "{refused}");
        }
    }
}
