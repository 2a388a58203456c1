use super::{PLACEMENT_RULES_LIMIT, Rule, check_beside, parse_rule, wire};

/// Parses `PREFIX POOL [only] [for]`.
fn wire_rule(text: &str) -> wire::PlacementRule {
    let words: Vec<&str> = text.split(' ').collect();
    let (only, period_ms) = (words.contains(&"only"), words.contains(&"for").into());
    wire::PlacementRule { prefix: words[0].to_owned(), pool: words[1].to_owned(), period_ms, only }
}

fn rule(text: &str) -> Rule {
    let rule = wire_rule(text);
    parse_rule(&rule.prefix, &rule).unwrap()
}

#[test]
fn contradictory_rules_are_invalid() {
    for text in ["a/ lab only for", "a/ default for", "a/ Fast", ".s3/parts/ fast"] {
        let rule = wire_rule(text);
        assert!(parse_rule(&rule.prefix, &rule).is_err(), "{text}");
    }
}

#[test]
fn no_rule_inside_one_with_only_is_weaker() {
    let rules = ["a/ fast", "a/b/ lab only", "c/d/ fast"].map(rule);
    for (text, is_allowed) in [
        ("a/b/c/ lab only", true),
        ("a/b/c/ lab", false),
        ("a/b/c/ fast only", false),
        ("a/b/ fast", true),
        ("a/ lab only", true),
        ("a/ fast only", false),
        ("c/ fast only", false),
        ("c/ lab", true),
    ] {
        assert_eq!(check_beside(&rule(text), &rules).is_ok(), is_allowed, "{text}");
    }
}

#[test]
fn rule_can_be_replaced_at_the_limit() {
    let rules: Vec<Rule> = (0..PLACEMENT_RULES_LIMIT).map(|number| rule(&format!("{number}/ fast"))).collect();
    assert_eq!(["7/ lab", "new/ lab"].map(|text| check_beside(&rule(text), &rules).is_ok()), [true, false]);
}
