//! The network frontends. They decode requests, dispatch them to the feature modules and encode the results.

pub mod admission;
mod dispatch;
pub mod grpc;
pub mod http;
pub mod peer;
pub mod remoting;
pub mod second_name;
pub mod session;
