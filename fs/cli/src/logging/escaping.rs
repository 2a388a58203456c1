use std::fmt;

use cairn_report::{escape, quote};
use tracing::field::{Field, Visit};
use tracing_subscriber::field::{RecordFields, VisitOutput};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};

/// Field formatter for text logs that escapes user input, so that it cannot forge a log line or control a terminal.
///
/// The field `key` is quoted as GNU `ls` does. Fields that are logged as strings keep their double quotes.
pub(super) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut visitor = EscapingVisitor(DefaultVisitor::new(writer, true));
        fields.record(&mut visitor);
        visitor.0.finish()
    }
}

struct EscapingVisitor<'writer>(DefaultVisitor<'writer>);

impl Visit for EscapingVisitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            self.record_debug(field, &format_args!("{value}"));
        } else {
            self.0.record_str(field, value);
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        let safe = if field.name() == "key" { quote(&text) } else { escape(&text, &[]) };
        self.0.record_debug(field, &format_args!("{safe}"));
    }
}

#[cfg(test)]
mod tests {
    use super::EscapedFields;

    #[test]
    fn control_characters_are_escaped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log =
            tracing_subscriber::fmt().fmt_fields(EscapedFields).with_ansi(false).with_writer(file.reopen().unwrap());
        let text = "a\n\x1b[2J";
        tracing::subscriber::with_default(log.finish(), || {
            tracing::warn!(key = %text, error = %text, why = text, count = 3, "lost {text}");
        });
        let logged = std::fs::read_to_string(file.path()).unwrap();
        let expected = r#"lost a\n\033[2J key='a'$'\n\033''[2J' error=a\n\033[2J why="a\n\u{1b}[2J" count=3"#;
        assert!(logged.trim_end().ends_with(expected) && logged.lines().count() == 1, "{logged}");
    }
}
