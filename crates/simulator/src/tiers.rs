//! Dividing a scenario's seeds between the default and the slow test tier.

use std::ops::Range;

/// The number of seeds per scenario in the default tier.
const DEFAULT_COUNT: u64 = 2;

/// The seeds in `TRIREME_SIM_SEEDS` if it is set, and otherwise the first of `all`.
pub fn default_seeds(all: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("TRIREME_SIM_SEEDS") else { return all.start..slow_seeds(all).start };
    let range = text.split_once("..").and_then(|(start, end)| Some(start.parse().ok()?..end.parse().ok()?));
    range.filter(|range| !range.is_empty()).expect("TRIREME_SIM_SEEDS is a range such as 0..100")
}

/// The seeds of `all` that the default tier leaves out.
pub fn slow_seeds(all: Range<u64>) -> Range<u64> {
    let seeds = all.start + DEFAULT_COUNT..all.end;
    assert!(!seeds.is_empty(), "a scenario needs more than {DEFAULT_COUNT} seeds");
    seeds
}

/// Defines two tests for each `fn name(seeds in RANGE) { … }`: `name` runs the body with the
/// [`default_seeds`], and `name::remaining_seeds` runs it with the [`slow_seeds`].
#[macro_export]
macro_rules! seeded_tests {
    ($($(#[$attribute:meta])* fn $name:ident($seeds:ident in $all:expr) $body:block)*) => {$(
        $(#[$attribute])*
        #[test]
        fn $name() {
            let $seeds = $crate::default_seeds($all);
            $body
        }

        mod $name {
            use super::*;

            #[test]
            #[ignore = "slow"]
            fn remaining_seeds() {
                let $seeds = $crate::slow_seeds($all);
                $body
            }
        }
    )*};
}
