use std::fmt::Write;

use cairn_report::setting_value;
use schemars::JsonSchema;
use serde_json::Value;

use super::schema::{Setting, SettingKind, settings_of};

/// Maximum width of a comment line, in columns.
const COMMENT_WIDTH: usize = 100;

/// Renders all settings of a daemon as a sample configuration file. Optional settings are commented out and show their
/// default, if any.
pub fn reference<C: JsonSchema>(daemon: &str) -> String {
    let mut text = format!("# cairn {daemon} --config FILE\n");
    let mut table: &[String] = &[];
    let mut settings = settings_of::<C>();
    // In TOML, keys after a table header belong to that table, so top-level settings must come first.
    settings.sort_by_key(|setting| setting.path.len() > 1);
    for setting in &settings {
        let (name, tables) = setting.path.split_last().expect("a setting's path is not empty");
        if tables != table {
            table = tables;
            write!(text, "\n[{}]\n", tables.join(".")).expect("writing to a string cannot fail");
        }
        write!(text, "\n{}{}", wrap_comment(&setting.description), line(setting, name, daemon))
            .expect("writing to a string cannot fail");
    }
    text
}

fn line(setting: &Setting, name: &str, daemon: &str) -> String {
    let value = match (&setting.default, &setting.kind) {
        (Some(Value::String(default)), _) => Value::from(setting_value(default)).to_string(),
        (Some(default), _) => default.to_string(),
        (None, SettingKind::Text) => "\"...\"".to_owned(),
        (None, SettingKind::Choice(choices)) => format!("{:?}", choices.first().map_or("", String::as_str)),
        (None, SettingKind::Number) => "1".to_owned(),
        (None, SettingKind::Flag) => "false".to_owned(),
        (None, SettingKind::List) => "[\"...\"]".to_owned(),
        (None, SettingKind::Tables) => "[{ ... }]".to_owned(),
    };
    let choices = match &setting.kind {
        SettingKind::Choice(choices) => format!("# One of {}\n", choices.join(", ")),
        _ => String::new(),
    };
    let mark = if setting.is_required { "" } else { "#" };
    format!("{choices}# {}\n{mark}{name} = {value}\n", setting.variable(daemon))
}

/// Formats a description as a TOML comment wrapped at [`COMMENT_WIDTH`] columns.
fn wrap_comment(description: &str) -> String {
    let mut lines = vec![String::from("#")];
    for word in description.split_whitespace() {
        let last = lines.last_mut().expect("`lines` starts with one element");
        if last.len() + 1 + word.len() > COMMENT_WIDTH {
            lines.push(format!("# {word}"));
        } else {
            last.push(' ');
            last.push_str(word);
        }
    }
    lines.iter().fold(String::new(), |text, line| text + line + "\n")
}

#[cfg(test)]
mod tests {
    use super::reference;

    /// Returns the settings of `reference` with their defaults uncommented.
    fn with_defaults(reference: &str) -> String {
        let is_setting = |line: &&str| !line.contains("...") && !line.starts_with("# ");
        reference.lines().filter(is_setting).map(|line| line.trim_start_matches('#')).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn reference_defaults_are_valid_configuration() {
        let node = with_defaults(&reference::<cairn_node::Config>("node"));
        assert!(node.contains(r#"scrub_period = "30d""#), "{node}");
        let head = "name = 'n'\ndir = '/n'\nlisten = '127.0.0.1:1'\nmasters = ['127.0.0.1:2']\n";
        let config: cairn_node::Config =
            toml::from_str(&format!("{head}{node}")).unwrap_or_else(|error| panic!("{error}\n{node}"));
        config.check().unwrap();
        let master = with_defaults(&reference::<cairn_master::ConfigFile>("master")).replace("join = []\n", "");
        let head = "name = 'm'\ndir = '/m'\nlisten = '127.0.0.1:1'\njoin = ['127.0.0.1:2']\n";
        let cairn_master::ConfigFile { config, .. } =
            toml::from_str(&format!("{head}{master}")).unwrap_or_else(|error| panic!("{error}\n{master}"));
        config.check().unwrap();
    }

    #[cfg(feature = "s3")]
    #[test]
    fn gateway_reference_defaults_are_valid_configuration() {
        use cairn_s3::GatewayConfig;

        let text = reference::<GatewayConfig>("s3");
        assert!(text.contains("# CAIRN_S3_CLIENT_TIMEOUT\n#client_timeout = \"30s\"\n"), "{text}");
        let config: GatewayConfig = toml::from_str(&format!("masters = 'a:1'\n{}", with_defaults(&text))).unwrap();
        config.check().unwrap();
    }
}
