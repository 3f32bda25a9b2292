//! Asks for registrations, and tells when name servers know.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use platform::watch;
use tracing::debug;

use crate::node::local_time;

/// After this time without a registration a person is told.
const ALARM_DELAY: Duration = Duration::from_secs(10);
/// So many challenges are remembered: far more than there are name servers.
const CHALLENGES_MAX: usize = 64;

/// Asks for registrations and follows them.
pub struct Registrar {
    /// Counts up with every reason to register.
    pub requested: watch::Sender<u64>,
    /// For each name server, the count that its last answered registration included; `u64::MAX` while it does
    /// not answer, so that nobody waits for it.
    pub completed: Vec<watch::Sender<u64>>,
    /// What name servers ask to be proved, by connection.
    challenges: Mutex<HashMap<u64, String>>,
    /// Name servers that do not know this node.
    unregistered: Mutex<BTreeMap<String, Unregistered>>,
    /// Name servers that do not support `groupAddress`.
    ignoring_address: Mutex<BTreeSet<String>>,
}

/// Since when a name server does not know this node.
struct Unregistered {
    /// Monotonic time.
    since: Duration,
    /// In milliseconds since 1970.
    since_ms: u64,
    reason: String,
}

impl Registrar {
    /// For `name_servers` of them.
    pub fn new(name_servers: usize) -> Self {
        Self {
            requested: watch::Sender::new(1),
            completed: (0..name_servers).map(|_| watch::Sender::new(0)).collect(),
            challenges: Mutex::default(),
            unregistered: Mutex::default(),
            ignoring_address: Mutex::default(),
        }
    }

    /// What the name server at the other end of a connection asks to be proved.
    pub fn challenge_of(&self, connection: u64) -> Option<String> {
        self.challenges.lock().unwrap_or_else(PoisonError::into_inner).get(&connection).cloned()
    }

    /// Remembers it.
    pub fn set_challenge(&self, connection: u64, challenge: &str) {
        let mut challenges = self.challenges.lock().unwrap_or_else(PoisonError::into_inner);
        if challenges.len() > CHALLENGES_MAX {
            challenges.clear(); // of connections long closed; what is still wanted is asked for again
        }
        challenges.insert(connection, challenge.to_owned());
    }

    /// Notes whether a name server knows this node, or else why not. `now`: monotonic time and milliseconds since 1970.
    pub fn record_result(&self, addr: &str, failure: Option<String>, now: (Duration, u64)) {
        let mut all = self.unregistered.lock().unwrap_or_else(PoisonError::into_inner);
        match failure {
            None => drop(all.remove(addr)),
            Some(reason) => {
                let (since, since_ms) = now;
                let first = Unregistered { since, since_ms, reason: String::new() };
                all.entry(addr.to_owned()).or_insert(first).reason = reason;
            }
        }
    }

    /// A sentence for each name server that has not known this node for longer than a restart of it takes.
    pub fn alarms(&self, now: Duration) -> Vec<String> {
        let all = self.unregistered.lock().unwrap_or_else(PoisonError::into_inner);
        let overdue = all.iter().filter(|(_, missing)| now.saturating_sub(missing.since) >= ALARM_DELAY);
        let describe = |(addr, missing): (&String, &Unregistered)| {
            let since = local_time::formatted(missing.since_ms);
            format!("name server {addr} does not know this node since {since}: {}", missing.reason)
        };
        overdue.map(describe).collect()
    }

    /// Records whether the name server at `addr` supports `groupAddress`.
    pub fn record_address_support(&self, addr: &str, is_supported: bool) {
        let mut ignoring = self.ignoring_address.lock().unwrap_or_else(PoisonError::into_inner);
        if is_supported {
            ignoring.remove(addr);
        } else {
            ignoring.insert(addr.to_owned());
        }
    }

    /// The name servers that put the nodes into topic routes even if the group has a `groupAddress`.
    pub fn ignoring_address(&self) -> Vec<String> {
        self.ignoring_address.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    /// Registers everywhere now.
    pub fn trigger(&self) -> u64 {
        let mut count = 0;
        self.requested.send_modify(|requested| {
            *requested += 1;
            count = *requested;
        });
        count
    }

    /// Registers everywhere now, and waits up to `timeout` until the name servers that answer know.
    pub async fn refresh(&self, timeout: Duration) {
        let count = self.trigger();
        let all_done = async {
            for completed in &self.completed {
                // An error says that the task is gone: nothing to wait for.
                let _ = completed.subscribe().wait_for(|completed| *completed >= count).await;
            }
        };
        if tokio::time::timeout(timeout, all_done).await.is_err() {
            debug!(?timeout, "not every name server has answered a registration in time");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_name_server_raises_an_alarm() {
        let registrar = Registrar::new(1);
        let at = |seconds| (Duration::from_secs(seconds), 1_700_000_000_000 + seconds * 1_000);
        for seconds in [5, 6, 14] {
            registrar.record_result("ns:9876", Some(format!("refused at {seconds}")), at(seconds));
            assert_eq!(registrar.alarms(Duration::from_secs(seconds)), [""; 0]);
        }
        let alarms = registrar.alarms(Duration::from_secs(15));
        assert!(alarms[0].contains("ns:9876") && alarms[0].ends_with("refused at 14"), "{alarms:?}");
        registrar.record_result("ns:9876", None, at(16));
        assert_eq!(registrar.alarms(Duration::from_secs(99)), [""; 0]);
    }
}
