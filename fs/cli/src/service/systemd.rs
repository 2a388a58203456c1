//! Readiness notification for systemd, or any service manager that sets `NOTIFY_SOCKET`.

use sd_notify::NotifyState;

/// Reports that this daemon is ready to serve. Does nothing without a service manager.
pub(crate) fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "cannot notify the service manager of readiness; it may stop this daemon");
    }
}
