//! tokio's watch channel, whose receivers wake in the order in which they began to wait.
//!
//! tokio spreads those who wait over eight lists, and a random number chooses the list. On few threads that gains nothing,
//! and in a simulation it is a throw of dice that follows from no seed.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::sync::watch;

pub use tokio::sync::watch::Ref;
pub use tokio::sync::watch::error::{RecvError, SendError};

/// Wakes whoever waits, also when it goes.
#[derive(Default)]
struct Notifier(Arc<Notify>);

impl Drop for Notifier {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

/// The end that changes the value. Clones are of the same channel.
pub struct Sender<T> {
    // Before the bell, whose last ring tells that it is gone.
    value: watch::Sender<T>,
    notifier: Notifier,
}

/// An end that follows it.
pub struct Receiver<T> {
    value: watch::Receiver<T>,
    notify: Arc<Notify>,
}

/// A channel that begins with `value`.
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
    /// A channel that nobody follows yet.
    pub fn new(value: T) -> Self {
        Self { value: watch::Sender::new(value), notifier: Notifier::default() }
    }

    /// The value, held while the guard is.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// Changes the value and tells who waits, if somebody follows.
    ///
    /// # Errors
    /// With the value, if nobody does.
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.value.send(value)?;
        self.notifier.0.notify_waiters();
        Ok(())
    }

    /// Changes the value, and tells who waits. Returns the one before.
    pub fn send_replace(&self, value: T) -> T {
        let previous = self.value.send_replace(value);
        self.notifier.0.notify_waiters();
        previous
    }

    /// Changes the value, and tells who waits.
    pub fn send_modify(&self, change: impl FnOnce(&mut T)) {
        self.value.send_modify(change);
        self.notifier.0.notify_waiters();
    }

    /// Changes the value; who waits is told if `change` says so. Returns whether they were.
    pub fn send_if_modified(&self, change: impl FnOnce(&mut T) -> bool) -> bool {
        let has_changed = self.value.send_if_modified(change);
        if has_changed {
            self.notifier.0.notify_waiters();
        }
        has_changed
    }

    /// Whether nobody follows.
    pub fn is_closed(&self) -> bool {
        self.value.is_closed()
    }

    /// An end that follows this one, and has seen the value as it is.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), notify: Arc::clone(&self.notifier.0) }
    }
}

impl<T> Receiver<T> {
    /// The value, held while the guard is.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// The value, which counts as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.value.borrow_and_update()
    }

    /// Returns when there is a value that was not seen, which counts as seen then.
    ///
    /// # Errors
    /// If none will come.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            let notified = self.notify.notified();
            tokio::pin!(notified);
            // From here on no ring is missed.
            notified.as_mut().enable();
            match self.value.has_changed() {
                Ok(false) => notified.await,
                // One value may still be unseen when its sender is gone. Neither is waited for.
                Ok(true) | Err(_) => return self.value.changed().await,
            }
        }
    }

    /// Returns the first value from now on for which `is_met` holds, the one that is there among them.
    ///
    /// # Errors
    /// If none will come.
    pub async fn wait_for(&mut self, mut is_met: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, RecvError> {
        while !is_met(&self.value.borrow_and_update()) {
            self.changed().await?;
        }
        // It is met, or was a moment ago.
        self.value.wait_for(is_met).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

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
                        woken.lock().unwrap().push((number, *receiver.borrow_and_update()));
                    }
                })
            })
            .collect();
        tokio::task::yield_now().await;
        sender.send_modify(|value| *value = 7);
        tokio::task::yield_now().await;
        assert_eq!(*woken.lock().unwrap(), (0..20).map(|number| (number, 7)).collect::<Vec<_>>());
        assert!(!sender.send_if_modified(|_| false));
        let mut late = sender.subscribe();
        sender.send_modify(|value| *value = 8);
        drop(sender);
        assert!(late.changed().await.is_ok(), "the last value is still unseen");
        assert!(late.changed().await.is_err());
        for waiter in waiters {
            waiter.await.unwrap();
        }
        assert_eq!(woken.lock().unwrap().len(), 40);
    }
}
