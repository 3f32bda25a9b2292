//! `trireme admin why`: what happened to a message in each consumer group.
//!
//! Delaying, committing, retrying or dead-lettering a message stores a new record with the same unique key
//! and keys. One search of the key index therefore finds its whole history, and the tables tell the state of
//! the newest record. The search runs from the newest record to the oldest, so even if it stops early, it has
//! seen everything that followed the records it found.
//!
//! | File | Responsibility |
//! |---|---|
//! | `requests.rs` | The handler |
//! | `inquiry.rs` | The question, the state that answers it, and what the caller may see |
//! | `record.rs`, `search.rs` | Finding the records |
//! | `message.rs`, `state.rs` | Sorting them into messages, and the state of each |
//! | `verdict.rs` | The answer for one group |
//! | `membership.rs`, `resets.rs` | Its inputs that are not replicated |

mod inquiry;
mod lite;
mod membership;
mod message;
mod record;
pub mod requests;
mod resets;
mod search;
mod state;
mod verdict;
