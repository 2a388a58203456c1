use super::InvalidValue;

/// Normalizes the name of an enum variant: trimmed, in lower case, with `-` between words.
pub fn choice(text: &str) -> String {
    text.trim().to_ascii_lowercase().replace(['_', ' '], "-")
}

/// Parses `true`, `yes`, `on`, `1` and their opposites, in any case.
pub fn switch(text: &str) -> Result<bool, InvalidValue> {
    match choice(text).as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Ok(false),
        _ => Err(InvalidValue::new(text, "is neither on nor off; write true or false")),
    }
}
