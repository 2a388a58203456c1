//! Splits a date and time into fields. Each field has its own form, so their order is free.

use chrono::{DateTime, Datelike, FixedOffset, Month, NaiveDate, NaiveTime, Timelike, Weekday};

/// Smaller numbers of four digits are probably times of day.
const FIRST_YEAR: i32 = 1970;

/// The fields that a text contains.
#[derive(Debug, Default)]
pub(super) struct Fields {
    pub(super) year: Option<i32>,
    pub(super) month: Option<u32>,
    pub(super) day: Option<u32>,
    pub(super) weekday: Option<Weekday>,
    /// The distance of `yesterday`, `today` or `tomorrow`.
    pub(super) days_ahead: Option<i64>,
    pub(super) time: Option<NaiveTime>,
    pub(super) zone: Option<GivenZone>,
}

#[derive(Debug)]
pub(super) enum GivenZone {
    Offset(FixedOffset),
    /// An abbreviation such as `CET`.
    Name(String),
}

impl Fields {
    /// Returns `None` if a part of `text` is no field, or repeats one.
    pub(super) fn parse(text: &str) -> Option<Self> {
        // `date -Ins` writes a decimal comma.
        let text = text.to_ascii_uppercase().replace(',', ".").replace("A.M", "AM").replace("P.M", "PM");
        let (mut fields, mut rest) = (Self::default(), text.as_str());
        loop {
            rest = rest.trim_start_matches(|next: char| next.is_whitespace() || ".[]".contains(next));
            rest = match rest.chars().next() {
                None => return Some(fields),
                Some('0'..='9') => fields.read_digits(rest)?,
                Some('A'..='Z') => fields.read_word(rest)?,
                Some(_) => fields.read_offset(rest)?,
            };
        }
    }

    /// Reads a date, a time of day, a year or a day, and returns the rest of `text`.
    fn read_digits<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let (digits, rest) = split_run(text, char::is_ascii_digit);
        let forms: &[&str] = match digits.len() {
            4 => &["%F", "%Y/%m/%d"],
            8 => &["%Y%m%dT"],
            _ => &["%d/%b/%Y:"],
        };
        if let Some((date, rest)) = forms.iter().find_map(|form| NaiveDate::parse_and_remainder(text, form).ok()) {
            set(&mut self.year, date.year())?;
            set(&mut self.month, date.month())?;
            return set(&mut self.day, date.day()).map(|()| rest);
        }
        // The names of backups have no colons.
        let in_name = if digits.len() == 6 { "%H%M%S" } else { "%H-%M-%S%.f" };
        let mut forms = ["%T%.f", "%T", "%R"].into_iter().chain(self.day.map(|_| in_name));
        if let Some((time, rest)) = forms.find_map(|form| NaiveTime::parse_and_remainder(text, form).ok()) {
            return self.set_time(time, rest);
        }
        if half_of_day(rest).is_some() {
            return self.set_time(NaiveTime::from_hms_opt(digits.parse().ok()?, 0, 0)?, rest);
        }
        match digits.len() {
            1 | 2 => set(&mut self.day, digits.parse().ok()?)?,
            4 => set(&mut self.year, digits.parse().ok().filter(|year| *year >= FIRST_YEAR)?)?,
            _ => return None,
        }
        Some(["ST", "ND", "RD", "TH"].into_iter().find_map(|ordinal| rest.strip_prefix(ordinal)).unwrap_or(rest))
    }

    /// Sets the time of day, with the `AM` or `PM` that may begin `rest`. Returns the text after both.
    fn set_time<'a>(&mut self, time: NaiveTime, rest: &'a str) -> Option<&'a str> {
        let (hour, rest) = match (half_of_day(rest), time.hour()) {
            (None, hour) => (hour, rest),
            (Some((first_hour, rest)), hour @ 1..=12) => (first_hour + hour % 12, rest),
            (Some(_), _) => return None,
        };
        set(&mut self.time, time.with_hour(hour)?).map(|()| rest)
    }

    fn read_word<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let (word, rest) = split_run(text, char::is_ascii_alphabetic);
        match (word, word.parse::<Month>(), word.parse::<Weekday>()) {
            ("T" | "AT", ..) if self.time.is_none() => {}
            ("YESTERDAY", ..) => set(&mut self.days_ahead, -1)?,
            ("TODAY", ..) => set(&mut self.days_ahead, 0)?,
            ("TOMORROW", ..) => set(&mut self.days_ahead, 1)?,
            ("Z" | "UTC" | "GMT", ..) => set(&mut self.zone, GivenZone::Offset(FixedOffset::east_opt(0)?))?,
            (_, Ok(month), _) => set(&mut self.month, month.number_from_month())?,
            (.., Ok(weekday)) => set(&mut self.weekday, weekday)?,
            _ if self.time.is_some() && word.len() > 2 => set(&mut self.zone, GivenZone::Name(word.to_owned()))?,
            _ => return None,
        }
        Some(rest)
    }

    fn read_offset<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let (word, rest) = split_run(text, |next| !next.is_whitespace() && *next != ']');
        let parsed = DateTime::parse_from_str(&format!("0 {word}"), "%s %#z").ok().filter(|_| self.time.is_some())?;
        set(&mut self.zone, GivenZone::Offset(*parsed.offset())).map(|()| rest)
    }
}

/// If `text` begins with `AM` or `PM`, returns the first hour of that half and the rest of `text`.
fn half_of_day(text: &str) -> Option<(u32, &str)> {
    match split_run(text.trim_start(), char::is_ascii_alphabetic) {
        ("AM", rest) => Some((0, rest)),
        ("PM", rest) => Some((12, rest)),
        _ => None,
    }
}

/// Splits `text` before the first character that does not pass `belongs`.
fn split_run(text: &str, belongs: fn(&char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|next: char| !belongs(&next)).unwrap_or(text.len()))
}

/// Sets a field. Returns `None` if it already had a value.
fn set<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}
