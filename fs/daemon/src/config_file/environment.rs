use cairn_proto::values;
use toml::{Table, Value};

use super::schema::{Setting, SettingKind};

/// Overrides the settings in `file` with environment variables. Returns the names of the variables that were set.
pub(crate) fn apply_environment(
    file: &mut Table,
    daemon: &str,
    settings: &[Setting],
    variable: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let mut found = Vec::new();
    for setting in settings {
        let name = setting.variable(daemon);
        let Some(text) = variable(&name) else { continue };
        let (last, tables) = setting.path.split_last().expect("a setting's path is not empty");
        table_at(file, tables).insert(last.clone(), value(&setting.kind, &text));
        found.push(name);
    }
    found
}

/// Returns the table at `path`, creating it if needed. Replaces any other kind of value on the path.
fn table_at<'t>(table: &'t mut Table, path: &[String]) -> &'t mut Table {
    let Some((name, rest)) = path.split_first() else { return table };
    let inner = table.entry(name.clone()).or_insert_with(|| Table::new().into());
    if !inner.is_table() {
        *inner = Table::new().into();
    }
    table_at(inner.as_table_mut().expect("the value was just set to a table"), rest)
}

/// Converts an environment variable to a TOML value. A list is either a TOML array or one string, which the field's
/// parser splits.
fn value(kind: &SettingKind, text: &str) -> Value {
    let as_in_file = || format!("value = {text}").parse::<Table>().ok()?.remove("value");
    let as_text = || Value::String(text.to_owned());
    match kind {
        SettingKind::Text | SettingKind::Choice(_) => as_text(),
        SettingKind::Flag => values::switch(text).map_or_else(|_| as_text(), Value::Boolean),
        SettingKind::Number | SettingKind::Tables => as_in_file().unwrap_or_else(as_text),
        SettingKind::List => as_in_file().filter(Value::is_array).unwrap_or_else(as_text),
    }
}

#[cfg(test)]
mod tests {
    use toml::Table;

    use super::apply_environment;
    use crate::config_file::schema::settings_of;

    #[test]
    fn environment_overrides_the_file() {
        let mut file: Table =
            "id = 1\nname = 'm'\ndir = '/m'\nlisten = '127.0.0.1:1'\n[timing]\nnode_dead = '9s'".parse().unwrap();
        let settings = settings_of::<cairn_master::Config>();
        let overrides = apply_environment(&mut file, "master", &settings, |name| {
            let value = match name {
                "CAIRN_MASTER_ID" | "CAIRN_MASTER_NAME" => "7",
                "CAIRN_MASTER_INSECURE" => "Yes",
                "CAIRN_MASTER_JOIN" => "a:1, b:2",
                "CAIRN_MASTER_TIMING_LEASE_PERIOD" => "3s",
                _ => return None,
            };
            Some(value.to_owned())
        });
        assert_eq!(overrides.len(), 5, "{overrides:?}");
        let config: cairn_master::Config = file.try_into().unwrap();
        assert_eq!((config.id, config.name.as_str(), config.insecure), (7, "7", true));
        assert_eq!(config.join, ["a:1", "b:2"]);
        assert_eq!((config.timing.lease_period.as_secs(), config.timing.node_dead.as_secs()), (3, 9));
    }
}
