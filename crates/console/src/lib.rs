//! The web console, which every node serves at `/ui/`.
//!
//! The console knows no broker code. It reads the nodes' status through [`web::host::Host`] and their HTTP
//! ports, and everything else through a [`client::Admin`] that acts as the visitor, so the broker's
//! permissions and audit log apply. Pages are HTML with SVG charts, rendered on a thread of their own.
//!
//! | module | contents |
//! |---|---|
//! | `server` | the thread, request limits, sign-in, form submission and the layout |
//! | `routes` | the route table |
//! | `pages` | one module per page, with its actions |
//! | `context`, `page` | the argument and the result of a page |
//! | `group` | the state of the group, as collected from its nodes |
//! | [`ui`] | languages, formatting, charts and widgets; also used by the demo of `trireme up` |

#[macro_use]
pub mod ui;

mod context;
mod group;
mod page;
mod pages;
mod params;
mod routes;
mod server;
mod token;

pub use server::mount;
