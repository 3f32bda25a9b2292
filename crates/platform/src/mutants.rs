//! Faults that tests plant in the product, to see that its checks find them.
//!
//! A place that may have one asks [`is_planted`] by the fault's name, as `jepsen` knows it. Only builds with the feature `mutants`
//! and with debug assertions have any, which are those of tests; in all others the answer is a constant.

#[cfg(all(feature = "mutants", debug_assertions))]
mod planted {
    use std::cell::Cell;
    use std::sync::OnceLock;

    thread_local! {
        static HERE: Cell<Option<&'static str>> = const { Cell::new(None) };
    }

    /// Whether this fault is planted: in this thread, or in the process by `TRIREME_MUTANT`.
    pub fn is_planted(name: &str) -> bool {
        static EVERYWHERE: OnceLock<Option<String>> = OnceLock::new();
        let everywhere = EVERYWHERE.get_or_init(|| std::env::var("TRIREME_MUTANT").ok());
        HERE.get() == Some(name) || everywhere.as_deref() == Some(name)
    }

    /// The fault is planted in this thread for as long as this lives.
    pub struct Planted(());

    /// Plants a fault in all that runs in this thread, such as a simulation.
    pub fn plant(name: &'static str) -> Planted {
        HERE.set(Some(name));
        Planted(())
    }

    impl Drop for Planted {
        fn drop(&mut self) {
            HERE.set(None);
        }
    }
}

#[cfg(all(feature = "mutants", debug_assertions))]
pub use planted::{Planted, is_planted, plant};

/// Whether this fault is planted.
#[cfg(not(all(feature = "mutants", debug_assertions)))]
#[inline]
pub const fn is_planted(_name: &str) -> bool {
    false
}
