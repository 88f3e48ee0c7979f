//! The RDB file of a node that stops. The Redis ports close first, so that the file has each write that they have acknowledged.

use std::sync::Arc;

use quorate_duties::BoxFuture;
use quorate_plugin::PluginHost;
use quorate_runtime::tasks;
use tokio::sync::watch;

use crate::Service;

/// Follows the rules of `save` in the background. The future that is returned ends that, and makes the last save.
pub(super) fn follow_save_rules(
    service: Arc<Service>,
    closing: watch::Sender<bool>,
) -> BoxFuture<'static, ()> {
    let (stop, mut stopped) = watch::channel(());
    let following = service.clone().follow_save_rules();
    tasks::spawn("RDB saves", async move {
        tokio::select! {
            () = following => {}
            _ = stopped.changed() => {}
        }
    });
    Box::pin(async move {
        drop(stop);
        if service.saves_at_stop() {
            closing.send_replace(true);
            closing.closed().await;
            service.save_at_stop().await;
        }
    })
}

/// Ends when a port is to close.
pub(super) fn stopping(node: &PluginHost, closing: &watch::Sender<bool>) -> BoxFuture<'static, ()> {
    let (stopping, mut closing) = (node.stopping(), closing.subscribe());
    Box::pin(async move {
        tokio::select! {
            () = stopping => {}
            Ok(()) = closing.changed() => {}
        }
    })
}
