//! Changing the members of a group under load, with `trireme admin`.

pub mod admission;
pub mod commands;
mod drill;
mod interrupted;
mod planned;
