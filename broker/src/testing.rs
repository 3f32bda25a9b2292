//! Internals that the simulation in `tests/it/sim` inspects. They are not part of this crate's API.

pub use crate::admin::digest::{Digest, digest};
pub use crate::admin::members::change as change_members;
pub use crate::archive::abandon::request as abandon_object;
pub use crate::archive::is_copying as is_copying_archive;
pub use crate::archive::transfer::handle_store as store_part;
pub use crate::config::thresholds::used_percent;
pub use crate::consumer::progress;
pub use crate::events::alarms::alarms;
pub use crate::housekeeping::drain::quorum_risk;
pub use crate::housekeeping::log_start;
pub use crate::housekeeping::system_topics::create as create_system_topics;
pub use crate::metrics::render as render_metrics;
pub use crate::node::Node;
pub use crate::node::member_call::ChangeRequest;
pub use crate::node::services::space::ExpiredSegments;
pub use crate::state::{AdvanceLogStart, Change, GroupConfig, OffsetRow, SetUser, TopicConfig, User};
pub use crate::usage::topics::report as topic_sizes;
