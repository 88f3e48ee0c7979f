//! The port: accepts connections, in TLS or not, and ends them when the node stops.

use std::io;
use std::sync::Arc;

use quorate_duties::behaviours::NodeBehaviours;
use quorate_frontend::connections;
use quorate_frontend::listener::ClientListener;
use quorate_root::behaviours::IGNORES_CERTIFICATES;
use tokio::runtime;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::connection;
use crate::context::Session;
use crate::errors::Close;
use crate::listener::ListenerRules;
use crate::service::Service;

/// Serves clients at a listener until `stopped` changes or its sender is gone. Requests in flight then have a moment to end.
///
/// # Errors
/// If the port is lost.
pub(crate) async fn serve(
    listener: ClientListener,
    rules: Arc<ListenerRules>,
    service: Arc<Service>,
    mut stopped: watch::Receiver<()>,
) -> io::Result<()> {
    let (permits, log_throttle) = (service.permits.clone(), service.log_throttle.clone());
    let accepting = listener.accept_with(permits, service.config.keep_alive, log_throttle);
    // Dropping the set ends every connection.
    let mut connections = JoinSet::new();
    loop {
        let (accepted, permit) = tokio::select! {
            _ = stopped.changed() => break,
            Some(_) = connections.join_next() => continue,
            accepted = accepting.next() => accepted?,
        };
        if rules.is_additional && !service.topics.cached_catalog().has_extensions() {
            service.log_closed(accepted.address(), &Close::AdditionalListener);
            continue;
        }
        let thread = service.node.event_loops().next_thread().cloned();
        let is_elsewhere = thread.is_some();
        let (service, rules, stopped) = (service.clone(), rules.clone(), stopped.clone());
        let served = async move {
            let _permit = permit;
            // The protocol has no message that a client would understand here.
            let Some((mut stream, caller)) = accepted.open(&[]).await else { return };
            if is_elsewhere {
                stream.move_to_this_thread();
            }
            let session = Arc::new(
                Session::new(service.clone(), rules, caller.address)
                    .with_certificate(caller.connection.certificate.clone()),
            );
            connections::register(session.clone());
            // The releases that ignored certificates had no listeners with names.
            let is_ignored = session.listener.name.is_empty()
                && service.node.state::<NodeBehaviours>().keeps(IGNORES_CERTIFICATES);
            if let Some(names) =
                caller.certified_user().filter(|_| !session.listener.demands_sasl && !is_ignored)
            {
                session.admission.show_certificate(names).await;
            }
            session.admission.note_certificate(caller.certified_user());
            let served = tokio::select! {
                biased;
                () = caller.standing.revoked() => Err(Close::Revoked),
                served = connection::serve(stream, session, stopped) => served,
            };
            if let Err(why) = served {
                service.log_closed(caller.address, &why);
            }
        };
        connections.spawn_on(served, &thread.unwrap_or_else(runtime::Handle::current));
    }
    drop(accepting);
    let ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(connection::LAST_REPLIES_WITHIN, ended).await.is_err() {
        tracing::info!("cut off connections of the Kafka API with requests in flight");
    }
    Ok(())
}
