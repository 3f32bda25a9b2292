//! A naive reference evaluator, compared with the real one on random expressions.

use std::collections::BTreeMap;

use proptest::prelude::*;
use sql92::Expression;

const NAMES: [&str; 4] = ["a", "b", "size", "TAGS"];

#[derive(Clone, Debug)]
enum Sql {
    /// A property, an operator and a number.
    Number(&'static str, &'static str, i32),
    Text(&'static str, &'static str, String),
    IsNull(&'static str, bool),
    In(&'static str, Vec<String>, bool),
    Between(&'static str, i32, i32, bool),
    Contains(&'static str, String, bool),
    Not(Box<Sql>),
    And(Vec<Sql>),
    Or(Vec<Sql>),
}

/// `None` is unknown. An error means that a string was compared with a number but is not one.
type Truth = Result<Option<bool>, ()>;

impl Sql {
    fn text(&self) -> String {
        let not = |is_not: &bool| if *is_not { " NOT" } else { "" };
        let joined = |parts: &[Self], by: &str| {
            let parts: Vec<_> = parts.iter().map(|part| format!("({})", part.text())).collect();
            parts.join(by)
        };
        match self {
            Self::Number(name, sign, value) => format!("{name} {sign} {value}"),
            Self::Text(name, sign, value) => format!("{name}{sign}'{value}'"),
            Self::IsNull(name, is_not) => format!("{name} is{} null", not(is_not)),
            Self::In(name, texts, is_not) => format!("{name}{} IN ('{}')", not(is_not), texts.join("', '")),
            Self::Between(name, low, high, is_not) => {
                format!("{name}{} between {low} AND {high}", not(is_not))
            }
            Self::Contains(name, text, is_not) => format!("{name}{} CONTAINS '{text}'", not(is_not)),
            Self::Not(inner) => format!("NOT ({})", inner.text()),
            Self::And(parts) => joined(parts, " AND "),
            Self::Or(parts) => joined(parts, " or\n"),
        }
    }

    fn truth(&self, properties: &BTreeMap<&str, String>) -> Truth {
        let number =
            |name: &str| properties.get(name).map(|text| text.parse::<i32>().map_err(drop)).transpose();
        let flip = |truth: Option<bool>, is_not: bool| truth.map(|holds| holds != is_not);
        Ok(match self {
            Self::Number(name, sign, value) => number(name)?.map(|number| match *sign {
                "=" => number == *value,
                "<>" => number != *value,
                "<" => number < *value,
                ">=" => number >= *value,
                other => unreachable!("{other}"),
            }),
            Self::Text(name, sign, value) => {
                properties.get(name).map(|text| (text == value) == (*sign == "="))
            }
            Self::IsNull(name, is_not) => Some(properties.contains_key(name) == *is_not),
            Self::In(name, texts, is_not) => {
                flip(properties.get(name).map(|text| texts.contains(text)), *is_not)
            }
            Self::Between(name, low, high, is_not) => {
                flip(number(name)?.map(|number| (*low..=*high).contains(&number)), *is_not)
            }
            Self::Contains(name, wanted, is_not) => {
                let text = properties.get(name).filter(|_| !wanted.is_empty());
                Some(text.is_some_and(|text| text.contains(wanted) != *is_not))
            }
            Self::Not(inner) => inner.truth(properties)?.map(|holds| !holds),
            Self::And(parts) => return joined(parts, properties, false),
            Self::Or(parts) => return joined(parts, properties, true),
        })
    }
}

/// Folds the operands from the left.
fn joined(parts: &[Sql], properties: &BTreeMap<&str, String>, decisive: bool) -> Truth {
    let mut truth = parts[0].truth(properties)?;
    for part in &parts[1..] {
        if truth != Some(decisive) {
            truth = match (truth, part.truth(properties)?) {
                (_, Some(holds)) if holds == decisive => Some(decisive),
                (None, _) | (_, None) => None,
                _ => Some(!decisive),
            };
        }
    }
    Ok(truth)
}

fn value() -> impl Strategy<Value = String> {
    prop_oneof![(-3..9_i32).prop_map(|number| number.to_string()), "[ab]{0,3}"]
}

fn sql() -> impl Strategy<Value = Sql> {
    let name = || proptest::sample::select(&NAMES[..]);
    let number = -3..9_i32;
    let atom = prop_oneof![
        (name(), proptest::sample::select(&["=", "<>", "<", ">="][..]), number.clone())
            .prop_map(|(name, sign, value)| Sql::Number(name, sign, value)),
        (name(), proptest::sample::select(&["=", "<>"][..]), value())
            .prop_map(|(name, sign, value)| Sql::Text(name, sign, value)),
        (name(), any::<bool>()).prop_map(|(name, is_not)| Sql::IsNull(name, is_not)),
        (name(), proptest::collection::vec(value(), 1..7), any::<bool>())
            .prop_map(|(name, texts, is_not)| Sql::In(name, texts, is_not)),
        (name(), number, 0..5, any::<bool>()).prop_map(|(name, low, more, is_not)| Sql::Between(
            name,
            low,
            low + more,
            is_not
        )),
        (name(), value(), any::<bool>()).prop_map(|(name, text, is_not)| Sql::Contains(name, text, is_not)),
    ];
    atom.prop_recursive(4, 24, 3, |inner| {
        let several = || proptest::collection::vec(inner.clone(), 2..4);
        prop_oneof![
            inner.clone().prop_map(|inner| Sql::Not(Box::new(inner))),
            several().prop_map(Sql::And),
            several().prop_map(Sql::Or),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]

    #[test]
    fn both_evaluators_agree(sql in sql(), values in proptest::collection::vec(proptest::option::of(value()), NAMES.len())) {
        let properties: BTreeMap<&str, String> =
            NAMES.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?))).collect();
        let text = sql.text();
        let read = Expression::parse(&text).map_err(|error| TestCaseError::fail(format!("{text}: {error}")))?;
        let pairs = properties.iter().map(|(name, value)| (*name, value.as_str()));
        prop_assert_eq!(read.evaluate(pairs).map_err(drop), sql.truth(&properties), "{}", text);
    }
}
