//! [`Waiting`]: the devices that wait for a change of their user's settings.
//!
//! They have no connection in the registry and no watch, only a path. Not here: what they are sent
//! (`http/settings/`).

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_model::{Zxid, namespace::RECIPES_ROOT};
use quorate_tree::Applied;
use tokio::sync::watch;

/// The paths for which devices wait.
#[derive(Debug, Default)]
pub struct Waiting(Mutex<BTreeMap<String, watch::Sender<Zxid>>>);

/// One device that waits, until it is dropped.
#[derive(Debug)]
pub struct Waiter {
    waiting: Arc<Waiting>,
    path: String,
    changes: watch::Receiver<Zxid>,
}

impl Waiting {
    /// Starts to notice changes of a znode and of permissions.
    pub fn add(self: &Arc<Self>, path: String) -> Waiter {
        let changes = self.0.lock().entry(path.clone()).or_default().subscribe();
        Waiter { waiting: self.clone(), path, changes }
    }

    /// Wakes the devices that an entry concerns.
    pub(super) fn applied(&self, applied: &Applied) {
        if applied.access_changed {
            return self.wake_all(applied.zxid);
        }
        for change in applied.changes.iter().filter(|change| change.path.starts_with(RECIPES_ROOT))
        {
            if let Some(devices) = self.0.lock().get(&*change.path) {
                devices.send_replace(applied.zxid);
            }
        }
    }

    pub(super) fn wake_all(&self, zxid: Zxid) {
        for devices in self.0.lock().values() {
            devices.send_replace(zxid);
        }
    }
}

impl Waiter {
    /// Waits for the next change, and returns its zxid. A view of it may not be published yet.
    pub async fn changed(&mut self) -> Zxid {
        // The sender stays for as long as this receiver does.
        let _ = self.changes.changed().await;
        *self.changes.borrow_and_update()
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut paths = self.waiting.0.lock();
        // The receiver is dropped under the lock, so that the last one finds no other.
        self.changes = watch::Sender::default().subscribe();
        if paths.get(&self.path).is_some_and(|devices| devices.receiver_count() == 0) {
            paths.remove(&self.path);
        }
    }
}
