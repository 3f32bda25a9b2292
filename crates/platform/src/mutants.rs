//! Faults that tests plant in the product, to see that its checks find them.
//!
//! A place that may have one asks [`is_planted`] by the fault's name, as `jepsen` knows it. Only builds with the feature `mutants`
//! and with debug assertions have any, which are those of tests; in all others the answer is a constant.

#[cfg(all(feature = "mutants", debug_assertions))]
mod active {
    use std::cell::Cell;
    use std::sync::OnceLock;

    thread_local! {
        static THREAD_MUTANT: Cell<Option<&'static str>> = const { Cell::new(None) };
    }

    /// Whether this fault is planted: in this thread, or in the process by `TRIREME_MUTANT`.
    pub fn is_active(name: &str) -> bool {
        static PROCESS_MUTANT: OnceLock<Option<String>> = OnceLock::new();
        let process_mutant = PROCESS_MUTANT.get_or_init(|| std::env::var("TRIREME_MUTANT").ok());
        THREAD_MUTANT.get() == Some(name) || process_mutant.as_deref() == Some(name)
    }

    /// The fault is planted in this thread for as long as this lives.
    pub struct MutantGuard(());

    /// Plants a fault in all that runs in this thread, such as a simulation.
    pub fn inject(name: &'static str) -> MutantGuard {
        THREAD_MUTANT.set(Some(name));
        MutantGuard(())
    }

    impl Drop for MutantGuard {
        fn drop(&mut self) {
            THREAD_MUTANT.set(None);
        }
    }
}

#[cfg(all(feature = "mutants", debug_assertions))]
pub use active::{MutantGuard, inject, is_active};

/// Whether this fault is planted.
#[cfg(not(all(feature = "mutants", debug_assertions)))]
#[inline]
pub const fn is_planted(_name: &str) -> bool {
    false
}
