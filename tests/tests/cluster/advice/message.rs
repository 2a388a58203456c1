//! The commands in a printed message.

use serde_json::Value;

/// A command is not delimited in its sentence. It ends at punctuation, at the end of a line, or before one of these.
const PROSE: [&str; 17] = [
    "again", "and", "as", "first", "for", "if", "in", "lists", "names", "on", "once", "or", "shows", "then", "to",
    "until", "with",
];
const PUNCTUATION: [char; 5] = [',', ';', ':', '.', ')'];

/// The message of a problem, or the output of a command that names further steps.
#[derive(Debug)]
pub(crate) struct Advice(pub(super) String);

impl Advice {
    /// Returns the messages of the problems of this `kind` in a JSON status, or `None` if there are none.
    pub(super) fn of(status: &Value, kind: &str) -> Option<Self> {
        let problems = status["health"]["problems"].as_array()?.iter().filter(|problem| problem["kind"] == kind);
        let messages: Vec<&str> = problems.map(|problem| problem["message"].as_str().unwrap()).collect();
        (!messages.is_empty()).then(|| Self(messages.join("\n")))
    }

    /// Asserts that the advice has a step that is no command, before the test simulates that step.
    #[track_caller]
    pub(crate) fn says(&self, step: &str) {
        assert!(self.0.contains(step), "the advice lacks {step:?}: {}", self.0);
    }

    /// Returns the first printed command that begins with `start`. `values` must fill exactly its placeholders.
    #[track_caller]
    pub(crate) fn command(&self, start: &str, values: &[(&str, &str)]) -> String {
        self.says(start);
        let line = self.0[self.0.find(start).unwrap()..].lines().next().unwrap();
        let mut words = Vec::new();
        for printed in line.split(' ').take_while(|word| !PROSE.contains(&word.trim_end_matches(PUNCTUATION))) {
            words.push(printed.trim_end_matches(PUNCTUATION));
            if printed.ends_with(PUNCTUATION) {
                break;
            }
        }
        let is_placeholder = |word: &&str| word.chars().all(|it| it.is_ascii_uppercase() || "_+".contains(it));
        let placeholders: Vec<&str> = words.iter().copied().filter(is_placeholder).collect();
        let filled: Vec<&str> = values.iter().map(|(placeholder, _)| *placeholder).collect();
        assert_eq!(placeholders, filled, "the placeholders of {words:?} differ: {}", self.0);
        let value = |word: &str| values.iter().find(|(placeholder, _)| *placeholder == word).map(|(_, value)| *value);
        words.iter().map(|word| value(word).unwrap_or(word)).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn commands_end_where_the_sentence_continues() {
    let advice = Advice("run cairn a 1.5 --yes, or cairn b NODE --layout N+M once it is up (or cairn c '*').".into());
    assert_eq!(advice.command("cairn a", &[]), "cairn a 1.5 --yes");
    assert_eq!(advice.command("cairn b", &[("NODE", "n"), ("N+M", "2+1")]), "cairn b n --layout 2+1");
    assert_eq!(advice.command("cairn c", &[]), "cairn c '*'");
}

#[test]
#[should_panic(expected = "the placeholders")]
fn argument_that_the_advice_omits_cannot_be_added() {
    Advice("run cairn node undrain".into()).command("cairn node undrain", &[("NODE", "n")]);
}
