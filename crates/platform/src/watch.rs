//! A wrapper around tokio's watch channel that wakes receivers in FIFO order.
//!
//! tokio spreads waiters over eight lists at random. That gains nothing with few threads, and it would make
//! simulations nondeterministic.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::sync::watch;

pub use tokio::sync::watch::Ref;
pub use tokio::sync::watch::error::{RecvError, SendError};

/// Wakes all waiters when dropped.
#[derive(Default)]
struct Notifier(Arc<Notify>);

impl Drop for Notifier {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

/// The sending side. Clones share the channel.
pub struct Sender<T> {
    // Dropped before the notifier, so that the woken receivers see the channel as closed.
    value: watch::Sender<T>,
    notifier: Notifier,
}

/// The receiving side.
pub struct Receiver<T> {
    value: watch::Receiver<T>,
    notify: Arc<Notify>,
}

/// Creates a channel with the initial `value`.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), notifier: Notifier(Arc::clone(&self.notifier.0)) }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), notify: Arc::clone(&self.notify) }
    }
}

impl<T: Default> Default for Sender<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Sender<T> {
    /// Creates a channel with no receivers.
    pub fn new(value: T) -> Self {
        Self { value: watch::Sender::new(value), notifier: Notifier::default() }
    }

    /// Borrows the current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// Replaces the value and notifies the receivers.
    ///
    /// # Errors
    /// Returns the value if there are no receivers.
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.value.send(value)?;
        self.notifier.0.notify_waiters();
        Ok(())
    }

    /// Replaces the value, notifies the receivers, and returns the previous value.
    pub fn send_replace(&self, value: T) -> T {
        let previous = self.value.send_replace(value);
        self.notifier.0.notify_waiters();
        previous
    }

    /// Modifies the value in place and notifies the receivers.
    pub fn send_modify(&self, change: impl FnOnce(&mut T)) {
        self.value.send_modify(change);
        self.notifier.0.notify_waiters();
    }

    /// Modifies the value in place, and notifies the receivers if `change` returns `true`. Returns that
    /// result.
    pub fn send_if_modified(&self, change: impl FnOnce(&mut T) -> bool) -> bool {
        let has_changed = self.value.send_if_modified(change);
        if has_changed {
            self.notifier.0.notify_waiters();
        }
        has_changed
    }

    /// Whether there are no receivers.
    pub fn is_closed(&self) -> bool {
        self.value.is_closed()
    }

    /// Creates a receiver that has already seen the current value.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), notify: Arc::clone(&self.notifier.0) }
    }
}

impl<T> Receiver<T> {
    /// Borrows the current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// Borrows the current value and marks it as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.value.borrow_and_update()
    }

    /// Waits for an unseen value and marks it as seen.
    ///
    /// # Errors
    /// If all senders have been dropped.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            let notified = self.notify.notified();
            tokio::pin!(notified);
            // Register before checking, so that no notification is missed.
            notified.as_mut().enable();
            match self.value.has_changed() {
                Ok(false) => notified.await,
                // A last value may be unseen after the sender is dropped. This call does not block in either
                // case.
                Ok(true) | Err(_) => return self.value.changed().await,
            }
        }
    }

    /// Waits for a value that satisfies `is_met`, starting with the current one.
    ///
    /// # Errors
    /// If all senders have been dropped.
    pub async fn wait_for(&mut self, mut is_met: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, RecvError> {
        while !is_met(&self.value.borrow_and_update()) {
            self.changed().await?;
        }
        // The condition held a moment ago, so this rarely waits.
        self.value.wait_for(is_met).await
    }
}

#[cfg(test)]
mod tests {

    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn receivers_wake_in_fifo_order_and_see_the_close() {
        let sender = Sender::new(0);
        let woken = Arc::new(Mutex::new(Vec::new()));
        let waiters: Vec<_> = (0..20)
            .map(|number| {
                let (mut receiver, woken) = (sender.subscribe(), Arc::clone(&woken));
                tokio::spawn(async move {
                    while receiver.changed().await.is_ok() {
                        woken.lock().push((number, *receiver.borrow_and_update()));
                    }
                })
            })
            .collect();
        tokio::task::yield_now().await;
        sender.send_modify(|value| *value = 7);
        tokio::task::yield_now().await;
        assert_eq!(*woken.lock(), (0..20).map(|number| (number, 7)).collect::<Vec<_>>());
        assert!(!sender.send_if_modified(|_| false));
        let mut late = sender.subscribe();
        sender.send_modify(|value| *value = 8);
        drop(sender);
        assert!(late.changed().await.is_ok(), "the last value is still unseen");
        assert!(late.changed().await.is_err());
        for waiter in waiters {
            waiter.await.unwrap();
        }
        assert_eq!(woken.lock().len(), 40);
    }
}
