//! The certificates that the program revokes while it runs, and the open connections that have shown a certificate.

use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use quorate_core::lock;
use tokio::sync::watch;

use crate::{Certificate, CertificateId};

/// The revoked certificates of one [`Acceptor`](crate::Acceptor) or [`Dialer`](crate::Dialer). It is empty at first.
#[derive(Debug, Default)]
pub struct Blocklist {
    state: Mutex<State>,
    /// Whether handshakes with a certificate wait.
    is_held: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct State {
    /// Sorted.
    revoked: Arc<[CertificateId]>,
    /// A connection has ended when its sender has no receiver.
    connections: Vec<(CertificateId, watch::Sender<bool>)>,
}

/// Tells a connection that its certificate is revoked. The connection counts as open until all clones are dropped.
///
/// The default is for a connection without a certificate.
#[derive(Clone, Debug, Default)]
pub struct Standing(Option<watch::Receiver<bool>>);

impl Blocklist {
    /// Makes the handshakes with a certificate wait while the list may be out of date, or lets them go on.
    pub fn hold(&self, holds: bool) {
        self.is_held.send_replace(holds);
    }

    /// Replaces the list, which must be sorted, and tells the connections whose certificates are in it.
    pub fn set(&self, revoked: Arc<[CertificateId]>) {
        let mut state = lock(&self.state);
        state.revoked = revoked;
        for (_, is_revoked) in state.connections.iter().filter(|(id, _)| state.has(id)) {
            is_revoked.send_replace(true);
        }
    }

    /// Registers a connection. Its owner must close it when [`Standing::revoked`] ends.
    pub fn standing(&self, shown: Option<&Certificate>) -> Standing {
        let Some(id) = shown.map(Certificate::id) else { return Standing::default() };
        let mut state = lock(&self.state);
        // The list may have changed since the handshake.
        let (sender, receiver) = watch::channel(state.has(&id));
        let connections = &mut state.connections;
        if connections.len() == connections.capacity() {
            connections.retain(|(_, it)| !it.is_closed());
            // With this room, each connection pays a constant share of the next scan.
            connections.reserve(connections.len());
        }
        connections.push((id, sender));
        Standing(Some(receiver))
    }

    /// Waits until the connections of the revoked certificates have ended.
    pub async fn connections_ended(&self) {
        let told = |state: &State| {
            Vec::from_iter(
                state.connections.iter().map(|it| &it.1).filter(|it| *it.borrow()).cloned(),
            )
        };
        let senders = told(&lock(&self.state));
        for sender in senders {
            sender.closed().await;
        }
    }

    /// Checks the certificate that the other side has shown. The error is the reason to refuse it.
    pub(crate) async fn check(&self, shown: Option<&Certificate>) -> Result<(), String> {
        let Some(id) = shown.map(Certificate::id) else { return Ok(()) };
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.is_held.subscribe().wait_for(|is_held| !is_held).await;
        match lock(&self.state).has(&id) {
            true => Err(format!("its certificate {} is revoked; replace it", id.serial)),
            false => Ok(()),
        }
    }
}

impl State {
    fn has(&self, id: &CertificateId) -> bool {
        let rest = &self.revoked[self.revoked.partition_point(|it| it.serial < id.serial)..];
        rest.iter().take_while(|it| it.serial == id.serial).any(|it| it.covers(id))
    }
}

impl Standing {
    /// Ends when the certificate is revoked.
    pub fn revoked(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let Some(mut receiver) = self.0.clone() else { return Box::pin(pending()) };
        Box::pin(async move {
            if receiver.wait_for(|is_revoked| *is_revoked).await.is_err() {
                // The port is gone, and its connections end by themselves.
                pending().await
            }
        })
    }
}
