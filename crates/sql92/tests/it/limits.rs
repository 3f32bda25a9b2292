//! Tests with pathological expressions.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use proptest::prelude::*;
use sql92::{Expression, SqlError, TEXT_BYTES_MAX};

/// Far longer than any of them takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Parses and evaluates on a stack as small as any that the broker uses.
fn on_a_small_stack(text: String) -> Result<Expression, SqlError> {
    let (sender, receiver) = mpsc::channel();
    let prefix: String = text.chars().take(20).collect();
    let run = move || {
        let parsed = Expression::parse(&text);
        if let Ok(expression) = &parsed {
            let long = "1".repeat(32_000);
            let _ = expression.evaluate([("a", long.as_str()), ("b", "x")]);
            let _ = expression.to_string();
        }
        sender.send(parsed).unwrap();
    };
    thread::Builder::new().stack_size(1 << 20).spawn(run).unwrap();
    receiver.recv_timeout(TIMEOUT).unwrap_or_else(|error| panic!("{prefix}…: {error}"))
}

#[test]
fn depth_and_length_are_limited() {
    let too_deep = Err(SqlError::TooDeep);
    for (open, close) in
        [("(", ")"), ("NOT ", ""), ("- ", ""), ("+", ""), ("NOT (a = ", ")"), ("-(", ") BETWEEN 1 AND 2")]
    {
        let nested = |times| format!("{}a{} = 1", open.repeat(times), close.repeat(times));
        assert_eq!(on_a_small_stack(nested(2_000)), too_deep, "{open}");
        assert_ne!(on_a_small_stack(nested(18)), too_deep, "{open}");
    }
    for link in [" IS NULL", " = TRUE", " CONTAINS 'x'"] {
        assert_eq!(on_a_small_stack(format!("a{}", link.repeat(3_000))), too_deep, "{link}");
        assert!(on_a_small_stack(format!("a{}", link.repeat(35))).is_ok(), "{link}");
    }
    let long = "a".repeat(TEXT_BYTES_MAX + 1);
    assert_eq!(on_a_small_stack(long), Err(SqlError::TooLong { bytes: TEXT_BYTES_MAX + 1 }));
}

#[test]
fn long_expressions_are_parsed_and_evaluated_quickly() {
    for (first, repeated) in [
        ("a > b", " OR a > b"),
        ("a = 1", " AND a <> 2"),
        ("a CONTAINS 'q'", " OR a CONTAINS 'q'"),
        ("a = 1", " OR a=--1"),
        ("a IN ('1'", ",'1'"),
        ("a = '", "''"),
        ("a = 1 ", "/**/"),
        ("a = 1 ", "/*"),
    ] {
        let text = format!("{first}{}", repeated.repeat((TEXT_BYTES_MAX - first.len()) / repeated.len()));
        let _ = on_a_small_stack(text);
    }
    let names: Vec<String> = (0..7_000).map(|number| format!("p{number}")).collect();
    assert!(on_a_small_stack(names.join(" OR ")).is_ok());
}

proptest! {
    #[test]
    fn no_text_makes_it_panic(text in "([a-b0-9'()<>=,.+*/\\-eELl \n!你]|NOT|AND|OR|IN|IS|NULL|BETWEEN|CONTAINS| ){0,40}") {
        if let Ok(expression) = Expression::parse(&text) {
            let _ = expression.evaluate([("a", "5"), ("b", "你")]);
        }
    }
}
