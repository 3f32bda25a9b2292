//! What RocketMQ's `filter` library says, recorded: `testdata/sql92*.json` by hand-made cases, `recorded.json` by random ones.

use std::collections::BTreeMap;

use serde_json::Value;
use sql92::Expression;

type Properties = BTreeMap<String, String>;

fn pairs(properties: &Properties) -> impl Iterator<Item = (&str, &str)> {
    properties.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}

/// In the words of `recorded.json`.
fn verdict(text: &str, properties: &Properties) -> &'static str {
    let Ok(expression) = Expression::parse(text) else { return "refused" };
    match expression.evaluate(pairs(properties)) {
        Err(_) => "error",
        Ok(None) => "null",
        Ok(Some(true)) => "true",
        Ok(Some(false)) => "false",
    }
}

#[test]
fn random_expressions_mean_what_they_mean_to_java() {
    let recorded: Value = serde_json::from_str(include_str!("../../testdata/recorded.json")).unwrap();
    let sets: Vec<Properties> = serde_json::from_value(recorded["properties"].clone()).unwrap();
    let cases: Vec<(usize, String, String)> = serde_json::from_value(recorded["cases"].clone()).unwrap();
    assert!(cases.len() > 1_000);
    for (set, text, wanted) in &cases {
        assert_eq!(verdict(text, &sets[*set]), wanted, "{text:?} on {:?}", sets[*set]);
    }
}

#[test]
fn forms_values_and_errors_are_javas() {
    let of: Value = serde_json::from_str(include_str!("../../testdata/sql92_properties.json")).unwrap();
    let properties: Properties = serde_json::from_value(of["values"].clone()).unwrap();
    let recorded: Value = serde_json::from_str(include_str!("../../testdata/sql92.json")).unwrap();
    let cases = recorded["cases"].as_array().unwrap();
    assert!(cases.len() > 200);
    for case in cases {
        let text = case["expression"].as_str().unwrap();
        let wanted = match &case["value"] {
            _ if case["compiles"] == false => "refused",
            _ if case.get("evaluation_error").is_some() => "error",
            Value::Null => "null",
            value => value.as_str().unwrap(),
        };
        assert_eq!(verdict(text, &properties), wanted, "{text:?}");
        match Expression::parse(text) {
            Ok(expression) => {
                assert_eq!(expression.matches(pairs(&properties)), case["matches"] == true, "{text:?}");
                assert_eq!(expression.to_string(), case["normal_form"].as_str().unwrap(), "{text:?}");
            }
            // The parser's own errors are longer there; the others are word for word.
            Err(error) => {
                let head = case["compile_error_head"].as_str().unwrap();
                if let Some(words) = head.strip_prefix("java.lang.RuntimeException: ") {
                    assert_eq!(error.to_string(), words, "{text:?}");
                }
            }
        }
    }
}
