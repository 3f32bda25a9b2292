//! Mutants: deliberate bugs that tests switch on to prove that the checkers catch them.
//!
//! Code that hosts a mutant calls [`is_active`] with its name, as `jepsen` knows it. Mutants exist only in
//! test builds, which have the `mutants` feature and debug assertions. In all other builds the function is a
//! constant `false`.

#[cfg(all(feature = "mutants", debug_assertions))]
mod active {
    use std::cell::Cell;
    use std::sync::OnceLock;

    thread_local! {
        static THREAD_MUTANT: Cell<Option<&'static str>> = const { Cell::new(None) };
    }

    /// Whether the mutant is active, either on this thread or process-wide through `TRIREME_MUTANT`.
    pub fn is_active(name: &str) -> bool {
        static PROCESS_MUTANT: OnceLock<Option<String>> = OnceLock::new();
        let process_mutant = PROCESS_MUTANT.get_or_init(|| std::env::var("TRIREME_MUTANT").ok());
        THREAD_MUTANT.get() == Some(name) || process_mutant.as_deref() == Some(name)
    }

    /// Keeps a mutant active on this thread until dropped.
    pub struct MutantGuard(());

    /// Activates a mutant for everything that runs on this thread, such as a simulation.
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

/// Whether the mutant is active, which is never the case in this build.
#[cfg(not(all(feature = "mutants", debug_assertions)))]
#[inline]
pub const fn is_active(_name: &str) -> bool {
    false
}
