//! The slow part of the overview: consumer groups and the other broker groups.
//!
//! It is collected in the background, so that a dead leader or name server cannot hold up the verdict.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::Admin;
use futures_util::future::join;
use parking_lot::Mutex;
use protocol::command::catalog::{GroupPage, ListGroups, ROWS_MAX};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::cluster::{Survey, Surveyor};

/// As long as a collection may take, so that they do not pile up.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const AGE_MAX: Duration = Duration::from_secs(15);
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a page waits for the first result.
const PATIENCE: Duration = Duration::from_millis(300);
const VIEWERS_MAX: usize = 64;

pub struct Digest {
    /// The consumer groups with the most lag, or `None` if the leader did not list them.
    pub consumers: Option<GroupPage>,
    pub cluster: Survey,
}

impl Digest {
    pub async fn collect(admin: Admin, node: &str, surveyor: Surveyor) -> Self {
        let query = ListGroups { by_lag: true, limit: ROWS_MAX, ..ListGroups::default() };
        let (consumers, cluster) =
            join(timeout(LIST_TIMEOUT, admin.list_groups_at(node, &query)), surveyor.survey()).await;
        admin.shutdown().await;
        Self { consumers: consumers.ok().and_then(Result::ok), cluster }
    }
}

/// A user and an address, which together decide what a visitor may see.
type Viewer = (Option<String>, IpAddr);

struct Entry {
    due: Instant,
    latest: watch::Sender<Option<Arc<Digest>>>,
}

/// The latest digest of each viewer.
#[derive(Default)]
pub struct Digests(Mutex<HashMap<Viewer, Entry>>);

impl Digests {
    /// Returns the latest digest, and starts to collect the next one if that is due.
    pub async fn get<F: Future<Output = Digest> + 'static>(
        &self,
        viewer: Viewer,
        collect: impl FnOnce() -> F,
    ) -> Option<Arc<Digest>> {
        let mut latest = {
            let (mut entries, now) = (self.0.lock(), Instant::now());
            entries.retain(|_, entry| entry.due.elapsed() + REFRESH_INTERVAL < AGE_MAX);
            if entries.len() >= VIEWERS_MAX && !entries.contains_key(&viewer) {
                return None;
            }
            let entry =
                entries.entry(viewer).or_insert_with(|| Entry { due: now, latest: watch::Sender::new(None) });
            if entry.due <= now {
                entry.due = now + REFRESH_INTERVAL;
                let (digest, latest) = (collect(), entry.latest.clone());
                tokio::task::spawn_local(async move { latest.send_replace(Some(Arc::new(digest.await))) });
            }
            entry.latest.subscribe()
        };
        timeout(PATIENCE, latest.wait_for(Option::is_some)).await.ok()?.ok()?.clone()
    }
}
