use super::InvalidValue;
use crate::wire::Label;

const QUOTES: [char; 2] = ['"', '\''];

/// Parses locality labels `key=value`, separated by commas, semicolons or whitespace.
///
/// Whitespace and quotes around keys and values are dropped. A key or value may contain spaces if the labels are
/// separated by commas. The value of a single label may also contain a comma followed by a space, as in `dc=Washington,
/// DC`.
pub fn labels(text: &str) -> Result<Vec<Label>, InvalidValue> {
    let entries: Vec<&str> = if is_one_label(text) { vec![text] } else { entries(text).collect() };
    let mut labels = Vec::new();
    for entry in entries {
        let words: Option<Vec<&str>> = keys_and_values(entry)?.into_iter().map(unquoted).collect();
        let Some((pairs, [])) = words.as_ref().map(|words| words.as_chunks::<2>()) else {
            return Err(InvalidValue::new(entry, "is not of the form key=value; write labels as dc=a,rack=r1"));
        };
        labels.extend(pairs.iter().map(|&[key, value]| Label { key: key.to_owned(), value: value.to_owned() }));
    }
    Ok(labels)
}

fn is_one_label(text: &str) -> bool {
    let Some((key, value)) = text.split_once('=') else { return false };
    let mut rest = value.split(',').skip(1);
    !key.contains([',', ';', '\n'])
        && !value.contains(['=', ';', '\n'])
        && rest.all(|part| part.starts_with(' ') && !part.trim().is_empty())
}

/// Removes one pair of quotes. Returns `None` if the word is empty or has a stray quote at one end.
fn unquoted(word: &str) -> Option<&str> {
    let inner = QUOTES.into_iter().find_map(|quote| word.strip_prefix(quote)?.strip_suffix(quote));
    Some(inner.unwrap_or(word).trim()).filter(|word| !word.is_empty() && word.trim_matches(QUOTES) == *word)
}

/// Parses label keys, separated by commas or semicolons.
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
