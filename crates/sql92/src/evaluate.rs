//! Evaluation of an expression against one message, with three-valued logic.

use std::cmp::Ordering;

use crate::number;
use crate::tree::{Literal, Node, Order, Search};

/// A property cannot be converted to the type that it is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a property does not have the type that it is compared with")]
pub struct TypeMismatch;

#[derive(Clone, Copy, Debug)]
enum Value<'a> {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(&'a str),
}

/// Evaluates `node` to true, false or unknown. `values` holds the properties, by slot.
///
/// # Errors
/// Fails if a property cannot be converted for a comparison.
pub fn eval_bool(node: &Node, values: &[Option<&str>]) -> Result<Option<bool>, TypeMismatch> {
    match eval(node, values)? {
        Value::Bool(holds) => Ok(Some(holds)),
        _ => Ok(None),
    }
}

fn eval<'a>(node: &'a Node, values: &[Option<&'a str>]) -> Result<Value<'a>, TypeMismatch> {
    Ok(match node {
        Node::Literal(literal) => Value::from(literal),
        Node::Property { slot, .. } => values[*slot].map_or(Value::Null, Value::Text),
        Node::AsBool(inner) => match eval(inner, values)? {
            Value::Null => Value::Null,
            other => Value::Bool(matches!(other, Value::Bool(true))),
        },
        Node::Negated(inner) => match eval(inner, values)? {
            Value::Int(number) => Value::Int(number.wrapping_neg()),
            Value::Long(number) => Value::Long(number.wrapping_neg()),
            Value::Double(number) => Value::Double(-number),
            _ => Value::Null,
        },
        Node::Not(inner) => eval_bool(inner, values)?.map(|holds| !holds).into(),
        Node::And(nodes) => short_circuit(nodes, values, false)?.into(),
        Node::Or(nodes) => short_circuit(nodes, values, true)?.into(),
        Node::Equal(sides) => equal(eval(&sides[0], values)?, eval(&sides[1], values)?)?.into(),
        Node::Ordered(order, sides) => match eval(&sides[0], values)? {
            Value::Null => Value::Null,
            left => ordered(*order, left, eval(&sides[1], values)?)?.into(),
        },
        Node::Between(parts) => {
            between(parts, values, [Order::GreaterOrEqual, Order::LessOrEqual], false)?.into()
        }
        Node::NotBetween(parts) => between(parts, values, [Order::Less, Order::Greater], true)?.into(),
        Node::In { property, texts, is_not } => match eval(property, values)? {
            Value::Text(text) => Value::Bool(texts.contains(text) != *is_not),
            _ => Value::Null,
        },
        // An empty needle yields false, with or without `NOT`.
        Node::Search { needle, .. } if needle.is_empty() => Value::Bool(false),
        Node::Search { kind, haystack: within, needle, is_not } => match eval(within, values)? {
            Value::Text(text) => Value::Bool(search(*kind, text, needle) != *is_not),
            _ => Value::Bool(false),
        },
    })
}

/// Evaluates `AND` or `OR`, stopping at the first operand equal to `decisive`. Otherwise, any unknown operand
/// makes the result unknown.
fn short_circuit(
    nodes: &[Node],
    values: &[Option<&str>],
    decisive: bool,
) -> Result<Option<bool>, TypeMismatch> {
    let mut all = Some(!decisive);
    for node in nodes {
        match eval_bool(node, values)? {
            Some(holds) if holds == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => all = None,
        }
    }
    Ok(all)
}

/// Compares one value with two bounds, combining the results like [`short_circuit`].
fn between(
    parts: &[Node; 3],
    values: &[Option<&str>],
    orders: [Order; 2],
    decisive: bool,
) -> Result<Option<bool>, TypeMismatch> {
    let compared = eval(&parts[0], values)?;
    if matches!(compared, Value::Null) {
        return Ok(None);
    }
    let mut both = Some(!decisive);
    for (order, bound) in orders.into_iter().zip(&parts[1..]) {
        match ordered(order, compared, eval(bound, values)?)? {
            Some(holds) if holds == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => both = None,
        }
    }
    Ok(both)
}

fn equal(left: Value<'_>, right: Value<'_>) -> Result<Option<bool>, TypeMismatch> {
    match (left, right) {
        (Value::Null, Value::Null) => Ok(Some(true)),
        (Value::Null, _) => Ok(None),
        (_, Value::Null) => Ok(Some(false)),
        _ => compare(left, right).map(|order| Some(order.is_eq())),
    }
}

fn ordered(order: Order, left: Value<'_>, right: Value<'_>) -> Result<Option<bool>, TypeMismatch> {
    let ordering = match (left, right) {
        (Value::Null, _) | (_, Value::Null) => return Ok(None),
        // Strings are ordered only as numbers.
        (Value::Text(left), Value::Text(right)) => double(left)?.total_cmp(&double(right)?),
        _ => compare(left, right)?,
    };
    Ok(Some(match order {
        Order::Less => ordering.is_lt(),
        Order::LessOrEqual => ordering.is_le(),
        Order::Greater => ordering.is_gt(),
        Order::GreaterOrEqual => ordering.is_ge(),
    }))
}

/// Compares two non-null values, converting a string to the other value's type. As in RocketMQ, unrelated
/// types compare as less.
fn compare(left: Value<'_>, right: Value<'_>) -> Result<Ordering, TypeMismatch> {
    use Value::{Bool, Double, Int, Long, Text};
    Ok(match (left, right) {
        (Bool(left), Bool(right)) => left.cmp(&right),
        (Bool(_), Text(_)) => return Err(TypeMismatch),
        (Text(left), Bool(right)) => left.eq_ignore_ascii_case("true").cmp(&right),
        (Text(left), Text(right)) => left.cmp(right),
        (Int(left), Int(right)) => left.cmp(&right),
        (Int(left), Long(right)) => i64::from(left).cmp(&right),
        (Long(left), Int(right)) => left.cmp(&i64::from(right)),
        (Long(left), Long(right)) => left.cmp(&right),
        (Double(left), Double(right)) => left.total_cmp(&right),
        (Int(left), Double(right)) => f64::from(left).total_cmp(&right),
        (Double(left), Int(right)) => left.total_cmp(&f64::from(right)),
        (Long(left), Double(right)) => (left as f64).total_cmp(&right),
        (Double(left), Long(right)) => left.total_cmp(&(right as f64)),
        (Int(left), Text(right)) => left.cmp(&number::integer(right).ok_or(TypeMismatch)?),
        (Text(left), Int(right)) => number::integer::<i32>(left).ok_or(TypeMismatch)?.cmp(&right),
        (Long(left), Text(right)) => left.cmp(&number::integer(right).ok_or(TypeMismatch)?),
        (Text(left), Long(right)) => number::integer::<i64>(left).ok_or(TypeMismatch)?.cmp(&right),
        (Double(left), Text(right)) => left.total_cmp(&double(right)?),
        (Text(left), Double(right)) => double(left)?.total_cmp(&right),
        _ => Ordering::Less,
    })
}

fn double(text: &str) -> Result<f64, TypeMismatch> {
    number::double(text).ok_or(TypeMismatch)
}

fn search(kind: Search, text: &str, needle: &str) -> bool {
    match kind {
        Search::Contains => text.contains(needle),
        Search::StartsWith => text.starts_with(needle),
        Search::EndsWith => text.ends_with(needle),
    }
}

impl<'a> From<&'a Literal> for Value<'a> {
    fn from(literal: &'a Literal) -> Self {
        match literal {
            Literal::Null => Self::Null,
            Literal::Bool(value) => Self::Bool(*value),
            Literal::Int(value) => Self::Int(*value),
            Literal::Long(value) => Self::Long(*value),
            Literal::Double(value) => Self::Double(*value),
            Literal::Text(text) => Self::Text(text),
        }
    }
}

impl From<Option<bool>> for Value<'_> {
    fn from(holds: Option<bool>) -> Self {
        holds.map_or(Self::Null, Self::Bool)
    }
}
