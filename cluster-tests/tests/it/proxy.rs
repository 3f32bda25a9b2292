//! `trireme proxy` without failovers.
