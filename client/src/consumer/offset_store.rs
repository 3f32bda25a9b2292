//! Persisting a member's consumer offsets, on the broker or in a broadcasting consumer's file.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::assigned_queue::AssignedQueue;
use super::local_offsets::LocalOffsets;
use super::member::Member;
use crate::error::ClientError;
use crate::queue::MessageQueue;

/// The timeout for storing one offset.
const STORE_OFFSET_TIMEOUT: Duration = Duration::from_secs(3);

impl Member {
    /// Loads the stored offset of a queue.
    pub(super) async fn stored_offset(&self, queue: &MessageQueue) -> Result<Option<i64>, ClientError> {
        match &self.local {
            Some(local) => Ok(load_locally(local).await?.get(queue).copied()),
            None => self.core.stored_offset(&self.group, queue).await,
        }
    }

    /// Stores the offset of a queue that is being released.
    pub(super) async fn store_final_offset(&self, assigned: &AssignedQueue) {
        let consumed_to = assigned.process().consumed_to();
        let unstored = {
            let mut offsets = self.offsets();
            offsets.advance(&assigned.queue, consumed_to);
            offsets.remove(&assigned.queue)
        };
        if let Some(offset) = unstored {
            // The error has been logged, and this queue gets no further attempt.
            let _ = self.store_offset(&assigned.queue, offset).await;
        }
    }

    /// Stores all offsets that have changed, and returns the first error.
    pub(super) async fn store_offsets(self: &Arc<Self>) -> Result<(), ClientError> {
        if let Some(local) = &self.local {
            let table: Vec<_> =
                self.offsets().iter().map(|(queue, offset)| (queue.clone(), offset)).collect();
            return store_locally(local, table).await;
        }
        let mut stores = JoinSet::new();
        for (queue, offset) in self.offsets().unstored() {
            let member = self.clone();
            stores.spawn(async move { member.store_offset(&queue, offset).await });
        }
        let mut first_error = None;
        while let Some(stored) = stores.join_next().await {
            if let Ok(Err(error)) = stored {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Stores one offset. A failure is logged, and the next periodic store retries it.
    pub(super) async fn store_offset(&self, queue: &MessageQueue, offset: i64) -> Result<(), ClientError> {
        if let Some(local) = &self.local {
            return store_locally(local, vec![(queue.clone(), offset)]).await;
        }
        let stored = self.core.store_offset(&self.group, queue, offset, STORE_OFFSET_TIMEOUT).await;
        match &stored {
            Ok(()) => self.offsets().mark_stored(queue, offset),
            Err(error) => {
                let queue = queue.to_string();
                tracing::warn!(
                    queue,
                    offset,
                    error = error as &dyn std::error::Error,
                    "failed to store consumer offset"
                );
            }
        }
        stored
    }
}

async fn load_locally(local: &Arc<LocalOffsets>) -> Result<BTreeMap<MessageQueue, i64>, ClientError> {
    let local = local.clone();
    // A join error means that the runtime is shutting down.
    tokio::task::spawn_blocking(move || local.load()).await.unwrap_or(Err(ClientError::Stopped))
}

async fn store_locally(
    local: &Arc<LocalOffsets>,
    offsets: Vec<(MessageQueue, i64)>,
) -> Result<(), ClientError> {
    let local = local.clone();
    let stored = tokio::task::spawn_blocking(move || local.store(offsets)).await;
    stored.unwrap_or(Err(ClientError::Stopped)).inspect_err(|error| {
        tracing::warn!(error = error as &dyn std::error::Error, "failed to store consumer offsets");
    })
}
