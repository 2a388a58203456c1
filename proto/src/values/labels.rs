use super::InvalidValue;
use crate::wire::Label;

/// Parses locality labels `key=value`, separated by commas, semicolons or blanks.
///
/// Blanks around keys and values are dropped. A key or value may contain blanks if commas set its label apart.
pub fn labels(text: &str) -> Result<Vec<Label>, InvalidValue> {
    let mut labels = Vec::new();
    for entry in entries(text) {
        let words = keys_and_values(entry)?;
        let (pairs, rest) = words.as_chunks::<2>();
        if !rest.is_empty() || words.contains(&"") {
            return Err(InvalidValue::new(entry, "is not of the form key=value; write labels as dc=a,rack=r1"));
        }
        labels.extend(pairs.iter().map(|&[key, value]| Label { key: key.to_owned(), value: value.to_owned() }));
    }
    Ok(labels)
}

/// Parses keys of labels, separated by commas or semicolons.
pub fn label_keys(text: &str) -> Result<Vec<String>, InvalidValue> {
    let key = |entry: &str| match entry.split_once('=') {
        Some((key, _)) => Err(InvalidValue::new(entry, format!("is a whole label; write only its key, {key:?}"))),
        None => Ok(entry.to_owned()),
    };
    entries(text).map(key).collect()
}

fn entries(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', ';', '\n']).map(str::trim).filter(|entry| !entry.is_empty())
}

/// Splits `dc=a rack=r1` into its four words. Between two `=` there must be exactly one value and one key.
fn keys_and_values(entry: &str) -> Result<Vec<&str>, InvalidValue> {
    let parts: Vec<&str> = entry.split('=').map(str::trim).collect();
    let [first, between @ .., last] = parts.as_slice() else { return Ok(parts) };
    let mut words = vec![*first];
    for part in between {
        if part.split_whitespace().count() != 2 {
            return Err(InvalidValue::new(entry, "is ambiguous; separate key=value labels by commas: dc=a,rack=r1"));
        }
        words.extend(part.split_whitespace());
    }
    words.push(last);
    Ok(words)
}
