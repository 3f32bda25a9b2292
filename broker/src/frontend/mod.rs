//! Where requests come in: each door translates, has a slice do what is asked, and translates what came of it.

pub mod admission;
pub mod http;
pub mod peer;
pub mod remoting;
pub mod second_name;
pub mod session;
