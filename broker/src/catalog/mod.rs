//! Paged listings of topics, consumer groups and clients, and offset resets with a preview.
//!
//! The leader answers from its tables and its client registry. It reads the disk only for the rows of the
//! requested page, and asks each other node once.
//!
//! | file | contents |
//! |---|---|
//! | `topics.rs`, `groups.rs`, `clients.rs` | the listings |
//! | `backlog.rs` | a group's lag, and the budget of disk reads for finding its age |
//! | `shares.rs` | rates and subscriptions, which each node knows only for its own clients |
//! | `viewer.rs` | what the caller may see |
//! | `window.rs` | paging and filtering |
//! | `reset.rs` | previewing and applying a reset |
//! | `requests.rs` | the handlers (request codes 7120 to 7129) |

mod backlog;
mod clients;
mod groups;
pub mod requests;
mod reset;
pub mod shares;
mod topics;
mod viewer;
mod window;

pub use groups::total_lag;
