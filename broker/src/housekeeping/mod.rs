//! Background tasks that do not belong to a single feature.
//!
//! | file | task |
//! |---|---|
//! | `access_changes.rs` | reauthorizes clients when users or permissions change |
//! | `address_probe.rs` | checks that the group's address works |
//! | `backup_hold.rs` | delays retention for running backups |
//! | `clock_watch.rs` | detects wall clock jumps |
//! | `conditions.rs` | classifies the members for the judgment of health |
//! | `disk.rs` | keeps a disk reserve for Raft's own writes and for releasing pins |
//! | `displace.rs` | moves clients off a lagging node, if a load balancer can reroute them |
//! | `drain.rs` | shuts down without disturbing clients |
//! | `grpc_gossip.rs` | exchanges gRPC addresses with the other members |
//! | `idle_clients.rs` | disconnects clients that stopped sending heartbeats |
//! | `log_start.rs` | trims queues, index and segments to the replicated log start |
//! | `member_change.rs` | drains a node that is leaving the group, and notices a change that stalls |
//! | `own_file.rs` | checks this node's file against its group |
//! | `pause_detector.rs` | discards stale requests after the process was paused |
//! | `peer_clocks.rs` | corrects the monotonic clock after a suspension |
//! | `periodic.rs` | runs the ten-second tasks, in order |
//! | `prefer_leader.rs` | transfers leadership to the preferred node |
//! | `profiles.rs` | compares the voters' settings, disks and clocks |
//! | `queue_flush.rs` | writes the consume queues and the key index to disk |
//! | `quota_events.rs` | records an event when a quota refuses sends |
//! | `rates.rs` | samples traffic, latency and consumer lag every second, and copies the peers' samples |
//! | `registration/` | registers with the name servers |
//! | `relocate.rs` | copies half messages and popped messages out of expiring segments |
//! | `repair.rs` | repairs damaged log entries from peers |
//! | `retention_pins.rs` | finds the messages that keep old segments alive |
//! | `scrub.rs` | reads the whole log in the background to find damage |
//! | `shortage.rs` | handles a node that is short of space while the others have room |
//! | `step_down.rs` | transfers leadership away from a node that cannot serve |
//! | `system_topics.rs` | creates RocketMQ's built-in topics and groups |
//! | `watchdog.rs` | transfers leadership when the broker runtime hangs |

pub mod access_changes;
pub mod address_probe;
pub mod backup_hold;
pub mod clock_watch;
pub mod conditions;
pub mod disk;
pub mod displace;
pub mod drain;
pub mod grpc_gossip;
pub mod idle_clients;
pub mod log_start;
pub mod member_change;
pub mod own_file;
pub mod pause_detector;
pub mod peer_clocks;
pub mod periodic;
pub mod prefer_leader;
pub mod profiles;
pub mod queue_flush;
mod quota_events;
pub mod rates;
pub mod registration;
pub mod relocate;
pub mod repair;
pub mod retention_pins;
pub mod scrub;
pub mod shortage;
pub mod step_down;
pub mod system_topics;
pub mod watchdog;
