//! The time for which backups are kept.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The value of `--keep-for` and `keep_for`. It keeps its text, because `1min` is clear and `1m` is not.
#[derive(Debug, Clone)]
#[doc(hidden)]
#[non_exhaustive]
pub struct KeepFor {
    text: String,
    time: Duration,
}

impl KeepFor {
    /// Returns the time. Fails for a number with only `m` or `M`: other backup programs read `m` as months.
    pub fn time(&self) -> Result<Duration, String> {
        let text = self.text.trim();
        match text.strip_suffix(['m', 'M']).map(str::trim_end).filter(|rest| !rest.contains(char::is_alphabetic)) {
            Some(number) => Err(format!(
                "the retention {text} is ambiguous; write {number}min for minutes, or {number}months for months"
            )),
            None => Ok(self.time),
        }
    }
}

/// Accepts an ambiguous value, which must stop only the pruning, not the backup.
impl FromStr for KeepFor {
    type Err = humantime::DurationError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self { text: text.to_owned(), time: humantime::parse_duration(text)? })
    }
}

impl fmt::Display for KeepFor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

#[test]
fn only_a_number_with_m_is_ambiguous() {
    let time = |text: &str| text.parse::<KeepFor>().unwrap().time();
    for text in ["1m", "12M", " 3 m ", "1.5m"] {
        assert!(time(text).unwrap_err().contains("months for months"), "{text}");
    }
    for text in ["1min", "1months", "60s", "1ms", "1h 30m", "1y6M"] {
        assert!(time(text).is_ok(), "{text}");
    }
}
