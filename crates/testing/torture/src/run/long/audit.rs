//! The audit after an epoch. It runs under the load of the next epoch, before that epoch's fault.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, sleep};

use super::Part;
use super::ledger::{Difference, Ledger, Page, content};
use super::usage::number_after;
use crate::run::api_load::{insist, read_to_end};
use crate::run::clients::Client;
use crate::run::fleet::{Fleet, Port};
use crate::run::workload::{LOGS, Request};
use crate::run::{ANSWER_WITHIN, Options, PATIENCE, RETRY_PAUSE};
use crate::{NodeIndex, TortureError, http};

/// The result of comparing the cluster and the standby with the ledger.
#[derive(Debug, Default)]
pub struct Audit {
    /// How many values and records of the ledger were looked for in the cluster.
    pub in_cluster: u64,
    /// How many were looked for in the standby.
    pub in_standby: u64,
    /// The reads that contradict the ledger.
    pub differences: Vec<Difference>,
}

type Step<'a> = LocalBoxFuture<'a, Result<(), TortureError>>;

struct Auditor<'a, 'f> {
    fleet: &'a Fleet<'f>,
    options: Options,
    /// The node that is asked first. The nodes take turns, so that each one's replicas are read.
    node: NodeIndex,
    audit: RefCell<&'a mut Audit>,
}

/// Completes the histories of an epoch with their final reads, enters those in the ledger, and checks the whole ledger.
pub(super) async fn run(
    fleet: &Fleet<'_>,
    ledger: &mut Ledger,
    epoch: u64,
    parts: Vec<Part>,
    audit: &mut Audit,
) -> Result<(), TortureError> {
    // The duration extends the wait for each answer. A read of one epoch's data is short.
    let options = Options { duration: Duration::ZERO, ..fleet.options.clone() };
    let node = NodeIndex(epoch as usize % options.nodes);
    let auditor = Auditor { fleet, options, node, audit: RefCell::new(audit) };
    let (pages, mut steps) = (RefCell::new(Vec::new()), Vec::<Step<'_>>::new());
    for part in parts {
        steps.push(Box::pin(auditor.read_page(epoch, part, &pages)));
    }
    finish_all(steps).await?;
    let read_at = Instant::now();
    auditor.compare_all(&ledger.pages, false).await?;
    ledger.pages.append(&mut pages.into_inner());
    wait_for_standby(fleet, read_at).await?;
    auditor.compare_all(&ledger.pages, true).await?;
    let (expired, mut steps) = (ledger.expire(epoch), Vec::<Step<'_>>::new());
    for page in &expired {
        steps.push(Box::pin(auditor.delete(page)));
    }
    finish_all(steps).await
}

impl Auditor<'_, '_> {
    async fn read_page(
        &self,
        epoch: u64,
        part: Part,
        pages: &RefCell<Vec<Page>>,
    ) -> Result<(), TortureError> {
        let Part { history, reads, unknown_writes } = part;
        let endpoints = self.fleet.endpoints(history.api);
        let (mut client, mut entries) =
            (Client::new(&endpoints, self.node, Some(&history)), Vec::new());
        for read in reads {
            let answers = read_to_end(&mut client, read.clone(), &self.options, true).await?;
            let found = content(&read, &answers);
            entries.push((read, found));
        }
        pages.borrow_mut().push(Page { epoch, api: history.api, entries, unknown_writes });
        history.flush()
    }

    async fn compare_all(&self, pages: &[Page], is_in_standby: bool) -> Result<(), TortureError> {
        let mut steps = Vec::<Step<'_>>::new();
        for page in pages {
            steps.push(Box::pin(self.compare(page, is_in_standby)));
        }
        finish_all(steps).await
    }

    async fn compare(&self, page: &Page, is_in_standby: bool) -> Result<(), TortureError> {
        let (endpoints, node) = match is_in_standby {
            true => (self.fleet.standby_endpoints(page.api), NodeIndex(0)),
            false => (self.fleet.endpoints(page.api), self.node),
        };
        let mut client = Client::new(&endpoints, node, None);
        for (read, kept) in &page.entries {
            let answers = read_to_end(&mut client, read.clone(), &self.options, false).await?;
            let what = page.compare(read, kept, &content(read, &answers));
            let mut audit = self.audit.borrow_mut();
            audit.differences.extend(what.map(|what| Difference { is_in_standby, what }));
            let count = if is_in_standby { &mut audit.in_standby } else { &mut audit.in_cluster };
            *count += kept.len() as u64;
        }
        Ok(())
    }

    async fn delete(&self, page: &Page) -> Result<(), TortureError> {
        let endpoints = self.fleet.endpoints(page.api);
        let mut client = Client::new(&endpoints, self.node, None);
        for (read, _) in &page.entries {
            let request = match *read {
                Request::Read { key } => Request::Delete { key },
                Request::Poll { log, .. } if log % LOGS == 0 => Request::DeleteTopic { log },
                _ => continue,
            };
            insist(&mut client, &request, &self.options, false).await?;
        }
        Ok(())
    }
}

/// Runs the steps side by side until one fails. `try_join_all` does the same for thousands, with far more machine code.
async fn finish_all(mut steps: Vec<Step<'_>>) -> Result<(), TortureError> {
    poll_fn(|context| {
        for index in (0..steps.len()).rev() {
            if steps[index].as_mut().poll(context)?.is_ready() {
                drop(steps.swap_remove(index));
            }
        }
        if steps.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await
}

/// Waits until the standby reports a restore point that has all writes before `moment`.
async fn wait_for_standby(fleet: &Fleet<'_>, moment: Instant) -> Result<(), TortureError> {
    let (address, deadline) =
        (fleet.address(fleet.standby(), Port::Etcd), Instant::now() + PATIENCE);
    loop {
        let waited = moment.elapsed();
        let answer = http::get(address, "/metrics", ANSWER_WITHIN).await;
        let metrics = answer.map(|it| it.body).unwrap_or_default();
        let gauge = |name| number_after(&metrics, name);
        let last = match (gauge("quorate_standby_point "), gauge("quorate_standby_lag_seconds ")) {
            // The metric is rounded down to whole seconds.
            (Some(1.0..), Some(lag)) if lag + 1.0 < waited.as_secs_f64() => return Ok(()),
            (Some(point), Some(lag)) => format!("it is {lag} s behind, at restore point {point}"),
            _ => "it does not report its lag".into(),
        };
        if Instant::now() > deadline {
            let what = "a standby that has caught up".into();
            return Err(TortureError::NotSeen { what, within: PATIENCE, last });
        }
        sleep(5 * RETRY_PAUSE).await;
    }
}
