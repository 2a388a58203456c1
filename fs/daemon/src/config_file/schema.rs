use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

/// A configuration setting, derived from the JSON schema of the configuration type.
#[derive(Debug, Clone, PartialEq)]
pub struct Setting {
    /// The names of the enclosing tables, followed by the setting's name.
    pub path: Vec<String>,
    pub(crate) description: String,
    pub(crate) kind: SettingKind,
    /// The default value. `None` if there is no default, or if it cannot be expressed as a value.
    pub(crate) default: Option<Value>,
    pub(crate) is_required: bool,
}

/// The type of a setting's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SettingKind {
    Text,
    /// One of the listed strings.
    Choice(Vec<String>),
    Number,
    Flag,
    List,
    Tables,
}

impl Setting {
    /// Returns the name of the environment variable that overrides the setting, such as `CAIRN_NODE_SCRUB_PERIOD`.
    pub(crate) fn variable(&self, daemon: &str) -> String {
        format!("CAIRN_{daemon}_{}", self.path.join("_")).to_uppercase()
    }
}

/// Returns all settings of the configuration type `C`, in definition order.
pub fn settings_of<C: JsonSchema>() -> Vec<Setting> {
    let schemas = SchemaSettings::default().with(|settings| settings.inline_subschemas = true).into_generator();
    let mut found = Vec::new();
    add(&mut found, &[], schemas.into_root_schema_for::<C>().as_value());
    found
}

fn add(found: &mut Vec<Setting>, table: &[String], schema: &Value) {
    let required = schema.get("required").and_then(Value::as_array);
    for (name, schema) in schema.get("properties").and_then(Value::as_object).into_iter().flatten() {
        let path: Vec<String> = table.iter().chain([name]).cloned().collect();
        if schema.get("properties").is_some() {
            add(found, &path, schema);
            continue;
        }
        found.push(Setting {
            path,
            description: text(schema, "description"),
            kind: kind(schema),
            default: schema.get("default").filter(|default| !default.is_null()).cloned(),
            is_required: required.is_some_and(|required| required.iter().any(|other| other == name)),
        });
    }
}

fn text(schema: &Value, name: &str) -> String {
    schema.get(name).and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn kind(schema: &Value) -> SettingKind {
    // An optional enum is an `anyOf` of the enum's schema and null.
    let alternatives = schema.get("anyOf").and_then(Value::as_array).into_iter().flatten();
    let choices: Vec<String> = alternatives.chain([schema]).flat_map(choices).collect();
    let is = |wanted: &str| match schema.get("type") {
        Some(Value::String(name)) => name == wanted,
        Some(Value::Array(names)) => names.iter().any(|name| name == wanted),
        _ => false,
    };
    if !choices.is_empty() {
        SettingKind::Choice(choices)
    } else if is("boolean") {
        SettingKind::Flag
    } else if is("integer") {
        SettingKind::Number
    } else if is("object") {
        SettingKind::Tables
    } else if is("array") {
        let is_table = schema.get("items").is_some_and(|items| items.get("properties").is_some());
        if is_table { SettingKind::Tables } else { SettingKind::List }
    } else {
        SettingKind::Text
    }
}

fn choices(schema: &Value) -> Vec<String> {
    let own = schema.get("enum").and_then(Value::as_array).into_iter().flatten().chain(schema.get("const"));
    let own = own.filter_map(Value::as_str).map(str::to_owned);
    let further = schema.get("oneOf").and_then(Value::as_array).into_iter().flatten().flat_map(choices);
    own.chain(further).collect()
}

#[cfg(test)]
mod tests {
    use super::{Setting, SettingKind, settings_of};

    fn find<'a>(settings: &'a [Setting], path: &str) -> &'a Setting {
        settings.iter().find(|setting| setting.path.join(".") == path).unwrap_or_else(|| panic!("no {path}"))
    }

    #[test]
    fn settings_are_derived_from_the_schema() {
        let master = settings_of::<cairn_master::ConfigFile>();
        let id = find(&master, "id");
        assert!(id.is_required && id.kind == SettingKind::Number && id.description.contains("Raft id"), "{id:?}");
        assert!(find(&master, "memory").default.is_some());
        let period = find(&master, "timing.lease_period");
        assert_eq!(
            (period.default.clone(), period.variable("master")),
            (Some("2s".into()), "CAIRN_MASTER_TIMING_LEASE_PERIOD".to_owned())
        );
        assert_eq!(find(&master, "overwrite").kind, SettingKind::Choice(vec!["replace".to_owned(), "worm".to_owned()]));
        assert_eq!(find(&master, "members").kind, SettingKind::Tables);
        let node = settings_of::<cairn_node::Config>();
        assert_eq!(find(&node, "insecure").kind, SettingKind::Flag);
        assert_eq!(find(&node, "masters").kind, SettingKind::List);
        assert_eq!(find(&node, "scrub_period").default, Some("30days".into()));
        assert!(node.iter().all(|setting| !setting.description.is_empty()), "{node:?}");
    }
}
