//! Asks for registrations, and tells when name servers know.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use platform::watch;
use tracing::debug;

use crate::node::local_time;

/// After this time without a registration a person is told.
const MISSING_FOR: Duration = Duration::from_secs(10);
/// So many challenges are remembered: far more than there are name servers.
const CHALLENGES_MAX: usize = 64;

/// Asks for registrations and follows them.
pub struct Registrar {
    /// Counts up with every reason to register.
    pub wanted: watch::Sender<u64>,
    /// For each name server, the count that its last answered registration included; `u64::MAX` while it does
    /// not answer, so that nobody waits for it.
    pub done: Vec<watch::Sender<u64>>,
    /// What name servers ask to be proved, by connection.
    challenges: Mutex<HashMap<u64, String>>,
    /// Name servers that do not know this node.
    missing: Mutex<BTreeMap<String, Missing>>,
    /// Name servers that do not support `groupAddress`.
    ignoring_address: Mutex<BTreeSet<String>>,
}

/// Since when a name server does not know this node.
struct Missing {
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
            wanted: watch::Sender::new(1),
            done: (0..name_servers).map(|_| watch::Sender::new(0)).collect(),
            challenges: Mutex::default(),
            missing: Mutex::default(),
            ignoring_address: Mutex::default(),
        }
    }

    /// What the name server at the other end of a connection asks to be proved.
    pub fn challenge_of(&self, connection: u64) -> Option<String> {
        self.challenges.lock().unwrap_or_else(PoisonError::into_inner).get(&connection).cloned()
    }

    /// Remembers it.
    pub fn learn(&self, connection: u64, challenge: &str) {
        let mut challenges = self.challenges.lock().unwrap_or_else(PoisonError::into_inner);
        if challenges.len() > CHALLENGES_MAX {
            challenges.clear(); // of connections long closed; what is still wanted is asked for again
        }
        challenges.insert(connection, challenge.to_owned());
    }

    /// Notes whether a name server knows this node, or else why not. `now`: monotonic time and milliseconds since 1970.
    pub fn note(&self, addr: &str, missing: Option<String>, now: (Duration, u64)) {
        let mut all = self.missing.lock().unwrap_or_else(PoisonError::into_inner);
        match missing {
            None => drop(all.remove(addr)),
            Some(reason) => {
                let (since, since_ms) = now;
                let first = Missing { since, since_ms, reason: String::new() };
                all.entry(addr.to_owned()).or_insert(first).reason = reason;
            }
        }
    }

    /// A sentence for each name server that has not known this node for longer than a restart of it takes.
    pub fn alarms(&self, now: Duration) -> Vec<String> {
        let all = self.missing.lock().unwrap_or_else(PoisonError::into_inner);
        let long = all.iter().filter(|(_, missing)| now.saturating_sub(missing.since) >= MISSING_FOR);
        let sentence = |(addr, missing): (&String, &Missing)| {
            let since = local_time::written(missing.since_ms);
            format!("name server {addr} does not know this node since {since}: {}", missing.reason)
        };
        long.map(sentence).collect()
    }

    /// Records whether the name server at `addr` supports `groupAddress`.
    pub fn note_address_support(&self, addr: &str, is_supported: bool) {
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
    pub fn now(&self) -> u64 {
        let mut count = 0;
        self.wanted.send_modify(|wanted| {
            *wanted += 1;
            count = *wanted;
        });
        count
    }

    /// Registers everywhere now, and waits up to `within` until the name servers that answer know.
    pub async fn refresh(&self, within: Duration) {
        let count = self.now();
        let all_done = async {
            for done in &self.done {
                // An error says that the task is gone: nothing to wait for.
                let _ = done.subscribe().wait_for(|done| *done >= count).await;
            }
        };
        if tokio::time::timeout(within, all_done).await.is_err() {
            debug!(?within, "not every name server has answered a registration in time");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_server_that_stays_away_is_an_alarm_with_its_address() {
        let registrar = Registrar::new(1);
        let at = |seconds| (Duration::from_secs(seconds), 1_700_000_000_000 + seconds * 1_000);
        for seconds in [5, 6, 14] {
            registrar.note("ns:9876", Some(format!("refused at {seconds}")), at(seconds));
            assert_eq!(registrar.alarms(Duration::from_secs(seconds)), [""; 0]);
        }
        let alarms = registrar.alarms(Duration::from_secs(15));
        assert!(alarms[0].contains("ns:9876") && alarms[0].ends_with("refused at 14"), "{alarms:?}");
        registrar.note("ns:9876", None, at(16));
        assert_eq!(registrar.alarms(Duration::from_secs(99)), [""; 0]);
    }
}
