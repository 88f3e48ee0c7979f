//! `SYNC`: sends an [RDB file](crate::export), which is how `redis-cli --rdb` takes a backup.
//!
//! The length of the file is not known. It is sent between two copies of a random mark, as in Redis' diskless replication.
//! If the export fails after that, the connection is closed without the second mark, and the client reports an error.

use std::io;

use super::state::Session;
use crate::access::REVOKED;
use crate::export::{ExportSink, RdbCut, random_name};
use crate::output::Output;
use crate::port::Port;
use crate::resp::value::Value;

/// Answers `SYNC` after `REPLCONF rdb-only 1`. The connection ends with the file.
pub(crate) async fn sync(session: &mut Session, output: &mut Output) -> io::Result<()> {
    let service = session.service.clone();
    let permit = service.exports.try_acquire();
    let refusal = if !session.wishes.takes_mark {
        "ERR REPLCONF rdb-only needs REPLCONF capa eof"
    } else if session.port == Port::Cluster {
        "ERR SYNC sends the keys of all shards; use the port for plain clients"
    } else if permit.is_err() {
        "ERR this node is sending two RDB files already; try again later"
    } else {
        session.is_over = true;
        output.set_patience(service.settings.replica_timeout());
        let exported = tokio::select! {
            biased;
            () = session.access.revoked() => Err(io::Error::other(REVOKED)),
            exported = send_file(session, output) => exported,
        };
        return exported.inspect_err(|error| {
            tracing::warn!(client = session.client.id, %error, "gives up sending an RDB file");
        });
    };
    output.put(&Value::error(refusal), session.resp).await
}

async fn send_file(session: &Session, output: &mut Output) -> io::Result<()> {
    let cut = match RdbCut::take(&session.service).await {
        Ok(cut) => cut,
        Err(why) => {
            let refusal = Value::error(format!("ERR no RDB file can be made: {why}"));
            return output.put(&refusal, session.resp).await;
        }
    };
    // A cut needs a majority, so this node knows by now of each change of the users before it.
    if let Err(error) = session.access.confirm().await {
        return output.put(&crate::answer::unavailable(&error), session.resp).await;
    }
    let mark = random_name()?;
    let mut sink = ExportSink::Client(output);
    sink.send(format!("$EOF:{mark}\r\n").into()).await?;
    match session.wishes.wants_only_functions {
        true => cut.write_functions(&mut sink).await?,
        false => cut.write(session.eventual_keys(), &mut sink).await?,
    }
    sink.send(mark.into()).await
}
