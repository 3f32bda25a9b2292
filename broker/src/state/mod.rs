//! What is replicated besides messages: the tables, the commands and effects that change them, and how a committed entry
//! is taken in.
//!
//! A new replicated table: a file with the struct, its changes and its golden bytes, and a line in `tables.rs`. A new command
//! or effect: a variant in `change.rs` or a kind in `effect.rs`, taken in by `tables.rs` or `apply.rs`.

pub mod apply;
mod begins;
mod change;
mod configs;
mod delay_progress;
mod delayed_gone;
mod effect;
mod filters;
mod forbidden;
mod given_back;
mod group;
mod groups;
mod half_effects;
mod halves;
mod lock;
pub mod lock_clock;
mod log_start;
mod offsets;
pub mod old_form;
mod own_changes;
mod pop_effect;
mod popping;
mod pops;
mod properties;
mod relocations;
mod request_modes;
pub mod room;
mod section;
mod sent_keys;
mod session_journal;
mod shared;
mod tables;
mod taken;
mod timers;
mod topic;
mod topics;
mod user;
mod users;
mod version;
mod wire;

pub use change::{Change, LockedQueue, OffsetRow, Outcome, RequestMode};
pub use delayed_gone::EndDelayed;
pub use effect::{Effect, LevelDelivered};
pub use filters::{SetFilters, TopicFilter};
pub use group::GroupConfig;
pub use half_effects::{End, HalfEnded, HalvesAsked};
pub use halves::{Half, HalfState, Source};
pub use log_start::{AdvanceLogStart, LOG_START_SINCE};
pub use own_changes::{ChangeNumber, Found, Numbered, OpenChange, OwnChanges};
pub use pop_effect::{
    Ack, ChangeLease, Ended, GiveBack, Held, Pop, PopOfQueue, PopOutcome, PoppedQueue, Revive, SetPopMode,
};
pub use popping::{leased_by, retry_topic_of};
pub use pops::{Leased, Popped};
pub use relocations::{COPY_QUEUE, RELOCATION_SINCE, Relocate};
pub use section::Sink;
pub use sent_keys::{SentKey, WINDOW_ATTRIBUTE, hash as sent_key_hash, may_have_window, window_of};
pub use session_journal::{SESSION_BIT, SessionJournal, SessionWrites};
pub use tables::{BYTES_MAX, Tables};
pub use taken::{OwnSends, Taken};
pub use timers::TimersTaken;
pub use topic::{FilterType, TopicConfig};
pub use user::{Action, Kind, Named, Pattern, Rule, RuleError, Rules, User};
pub use users::SetUser;
pub use version::Version;
pub use wire::data_version;

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) use tests::golden;
