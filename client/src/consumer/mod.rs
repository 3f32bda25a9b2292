//! The push, lite pull, pull and pop consumers.

mod allocation;
mod assigned_queue;
mod broker_requests;
mod dispatch;
mod filter;
mod lite_pull;
mod local_offsets;
mod locks;
mod member;
mod offset_requests;
mod offset_store;
mod offsets;
mod pop_consumer;
mod process_queue;
mod pull;
mod pull_consumer;
mod pull_loop;
mod push;
mod push_builder;
mod rebalancer;
mod settings;
mod sink;
mod start;
mod subscriptions;

pub use filter::Selector;
pub use lite_pull::LitePullConsumer;
pub use pop_consumer::{PopConsumer, PopConsumerBuilder, PoppedMessage};
pub use protocol::allocate::Strategy;
pub use pull::{PullResult, PullStatus};
pub use pull_consumer::{PullConsumer, PullConsumerBuilder, PullOptions};
pub use push::PushConsumer;
pub use push_builder::PushConsumerBuilder;
pub use settings::MessageModel;
pub use sink::{Consume, Handler};
pub use start::ConsumeFrom;
