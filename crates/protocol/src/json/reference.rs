//! Resolution of fastjson references, which replace a repeated object with `{"$ref":"$.path"}`.

use serde_json::Value;

use super::{JsonError, VALUES_MAX};

/// Limit on the text (strings and member names) that the references of one body may copy.
const COPIED_BYTES_MAX: usize = 16 << 20;

/// How much more the references may copy.
struct Budget {
    values: usize,
    bytes: usize,
}

impl Budget {
    /// Accounts for a copy of `value`.
    fn spend(&mut self, value: &Value) -> Result<(), JsonError> {
        self.values = self.values.checked_sub(1).ok_or(JsonError::TooManyValues { limit: VALUES_MAX })?;
        match value {
            Value::String(text) => self.spend_text(text),
            Value::Array(items) => items.iter().try_for_each(|item| self.spend(item)),
            Value::Object(members) => members
                .iter()
                .try_for_each(|(name, item)| self.spend_text(name).and_then(|()| self.spend(item))),
            _ => Ok(()),
        }
    }

    fn spend_text(&mut self, text: &str) -> Result<(), JsonError> {
        let exceeded = || JsonError::member("$ref", "references that copy at most 16777216 bytes in total");
        self.bytes = self.bytes.checked_sub(text.len()).ok_or_else(exceeded)?;
        Ok(())
    }
}

/// Replaces each reference with a copy of its target. Dangling references, and references inside a copy, are
/// left as they are.
///
/// # Errors
/// Fails if the copies would exceed `values_max` values or [`COPIED_BYTES_MAX`] bytes in total, so that a
/// small body cannot expand into a huge one.
pub(super) fn resolve(root: &mut Value, values_max: usize) -> Result<(), JsonError> {
    let original = root.clone();
    replace(root, &original, &mut Budget { values: values_max, bytes: COPIED_BYTES_MAX })
}

fn replace(value: &mut Value, root: &Value, budget: &mut Budget) -> Result<(), JsonError> {
    if let Some(target) = target_of(value).and_then(|path| follow(root, path)) {
        budget.spend(target)?;
        *value = target.clone();
        return Ok(());
    }
    match value {
        Value::Array(items) => items.iter_mut().try_for_each(|item| replace(item, root, budget)),
        Value::Object(members) => members.values_mut().try_for_each(|item| replace(item, root, budget)),
        _ => Ok(()),
    }
}

/// Returns the path if `value` is a reference.
fn target_of(value: &Value) -> Option<&str> {
    let members = value.as_object()?;
    if members.len() != 1 {
        return None;
    }
    members.get("$ref")?.as_str()
}

/// Follows a path such as `$.consumerDataSet[0].subscriptionDataSet[1]`.
fn follow<'a>(root: &'a Value, path: &str) -> Option<&'a Value> {
    let mut value = root;
    let steps = path.strip_prefix('$')?;
    for step in steps.split(['.', '[']).filter(|step| !step.is_empty()) {
        value = match step.strip_suffix(']') {
            Some(index) => value.get(index.parse::<usize>().ok()?)?,
            None => value.get(step)?,
        };
    }
    Some(value)
}
