//! What single features keep on a node. This folder knows none of their types: each feature finds its own by
//! type.

use std::any::{Any, TypeId};

/// One value of each type. Filled when the node is opened, and never changed.
#[derive(Default)]
pub struct Own(Vec<(TypeId, Box<dyn Any + Send + Sync>)>);

impl Own {
    /// The same with one more.
    #[must_use]
    pub fn with<T: Any + Send + Sync>(mut self, value: T) -> Self {
        self.0.push((TypeId::of::<T>(), Box::new(value)));
        self
    }

    /// The value of that type.
    ///
    /// # Panics
    /// If there is none: `open.rs` lacks a line, and no node starts.
    pub fn get<T: Any>(&self) -> &T {
        // There are a handful.
        let found = self.0.iter().find(|(id, _)| *id == TypeId::of::<T>());
        let value = found.and_then(|(_, value)| value.downcast_ref());
        value.unwrap_or_else(|| panic!("open.rs makes no {}", std::any::type_name::<T>()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_is_found_by_its_type() {
        let own = Own::default().with(7_u32).with("seven".to_owned());
        assert_eq!((*own.get::<u32>(), own.get::<String>().as_str()), (7, "seven"));
    }
}
