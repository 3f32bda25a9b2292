//! Expiry of brokers that have stopped registering. Brokers whose connection closes are removed immediately
//! instead.

use std::sync::Arc;
use std::time::Duration;

use platform::watch;
use tokio::time::{MissedTickBehavior, interval};

use crate::processor::{Shared, log_removed, save_new_groups};

const SAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Every `period`, removes expired brokers from the routes and closes their connections, until stopped.
pub(crate) async fn watch(shared: Arc<Shared>, period: Duration, mut stopped: watch::Receiver<bool>) {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => break,
            _ = ticks.tick() => scan(&shared),
        }
    }
    let save = tokio::task::spawn_blocking(move || shared.save_known_groups());
    let error = match tokio::time::timeout(SAVE_TIMEOUT, save).await {
        Ok(Ok(Ok(()))) => return,
        Ok(Ok(Err(error))) => error.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(error, "failed to save the list of broker groups before stopping");
}

fn scan(shared: &Arc<Shared>) {
    shared.table_mut().mark_ends_unsaved();
    save_new_groups(Arc::clone(shared));
    let expired = shared.table_mut().expire(shared.now());
    log_removed(&expired, "heartbeat timed out");
    for broker in expired {
        shared.close(broker.connection);
    }
}
