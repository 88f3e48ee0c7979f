//! A harness behind one type.

use quorate_core::{Input, NodeId, RequestId, SortedSet};
use quorate_explore::{Bounds, Eventually, Goal, Happened, Snapshot, Syncs};
use quorate_sim::{Describe, Explain, Explanation};
use quorate_trace::{Explained, Label};

use super::protocol::input_of;
use super::{AnyConfig, AnyDurable, AnyProtocol, AnyRecord, AnyTimer, AnyValue};
use crate::about::About;
use crate::explored::Explorable;
use crate::harness::{Answer, Asking, Broken, Down, Harness, Members, Moment, Predicate, Scope};
use crate::portrayal::{Moved, Pictured, describe};

/// A [`Harness`] as simulations and explorations use it. The methods are the same.
pub(crate) trait AnyHarness: Send + Sync {
    fn about(&self) -> &'static About;
    fn describe(&self) -> Describe<AnyProtocol>;
    /// How its steps are explained, if it does that itself.
    fn explain(&self) -> Option<Explain<AnyProtocol>>;
    fn blank(&self) -> AnyDurable;
    fn blank_facts(&self) -> AnyValue;
    fn config(&self, node: NodeId) -> AnyConfig;
    fn requests(&self, asked: u32, node: NodeId) -> Vec<AnyValue>;
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, AnyValue)>;
    fn observe(
        &self,
        members: &Members<'_, AnyProtocol>,
        moved: NodeId,
        facts: &mut AnyValue,
    ) -> Result<(), Broken>;
    /// Judges a node that has moved in an exploration. Returns whether the facts have changed.
    fn explore(
        &self,
        members: &Members<'_, AnyProtocol>,
        moved: NodeId,
        happened: &Happened<'_, AnyProtocol>,
        before: &AnyValue,
        facts: &mut AnyValue,
    ) -> Result<bool, Broken>;
    fn judges_durable_states(&self) -> bool;
    fn asked(&self, node: NodeId, id: RequestId, request: &AnyValue, facts: &mut AnyValue);
    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &AnyValue,
        facts: &mut AnyValue,
    ) -> Result<(), Broken>;
    fn vouch(&self, answer: &Answer<'_, AnyProtocol>, facts: &AnyValue) -> Result<(), Broken>;
    fn tolerates(&self, down: &[NodeId], members: &Members<'_, AnyProtocol>) -> bool;
    fn crashed(&self, node: NodeId, orphans: &SortedSet<RequestId>, facts: &mut AnyValue);
    fn settled(&self, members: &Members<'_, AnyProtocol>, facts: &AnyValue) -> Result<(), Broken>;
    fn counts_records(&self) -> bool;
    fn prelude(&self) -> Vec<(usize, AnyTimer)>;
    fn begins_settled(&self) -> bool;
    fn may_arrive(&self, message: &AnyValue) -> bool;
    fn is_within(&self, members: &Members<'_, AnyProtocol>) -> bool;
    fn measures(
        &self,
        members: &Members<'_, AnyProtocol>,
        facts: &AnyValue,
    ) -> Vec<(&'static str, f64)>;
}

/// Looks at nodes as those of a protocol.
fn typed<P: 'static, T>(
    members: &Members<'_, AnyProtocol>,
    look: impl FnOnce(&Members<'_, P>) -> T,
) -> T {
    let of = |node| members.state(node).map(AnyProtocol::get);
    look(&Members { count: members.count, of: &of, outside: members.outside })
}

/// Has a harness explain a step.
fn explain<E: Harness>(
    node: NodeId,
    taken: Option<(&AnyProtocol, &Input<AnyProtocol>)>,
) -> Explanation<AnyProtocol> {
    let taken = taken.map(|(before, input)| {
        (before.get::<E::Protocol>().clone(), input_of::<E::Protocol>(input))
    });
    Box::new(move |config: &AnyConfig, after: &AnyProtocol, sent_to: &[NodeId]| {
        let after = after.get::<E::Protocol>();
        let portrayal = E::PORTRAYAL.expect("it is asked only if there is one");
        let moved =
            taken.as_ref().map(|(before, input)| Moved { node, before, input, after, sent_to });
        let step = taken.as_ref().map(|(before, input)| (before, input));
        let pictured = Pictured { node, config: config.get(), state: after, step };
        Explained {
            sentence: moved.and_then(|moved| (portrayal.tell)(&moved)),
            facts: (portrayal.draw)(after),
            shapes: (portrayal.picture)(&pictured),
        }
    })
}

impl<E: Harness> AnyHarness for E {
    fn about(&self) -> &'static About {
        const { &E::ABOUT }
    }

    fn describe(&self) -> Describe<AnyProtocol> {
        Describe {
            message: |message| (describe::<E>().message)(message.get()),
            timer: |timer| (describe::<E>().timer)(timer.get()),
            record: |record: &AnyRecord| (describe::<E>().record)(record.get()),
            request: |request| (describe::<E>().request)(request.get()),
            response: |response| -> Label { (describe::<E>().response)(response.get()) },
        }
    }

    fn explain(&self) -> Option<Explain<AnyProtocol>> {
        E::PORTRAYAL.map(|_| explain::<E> as Explain<AnyProtocol>)
    }

    fn blank(&self) -> AnyDurable {
        AnyDurable::blank::<E::Protocol>()
    }

    fn blank_facts(&self) -> AnyValue {
        AnyValue::new(E::Facts::default())
    }

    fn config(&self, node: NodeId) -> AnyConfig {
        AnyConfig::new::<E::Protocol>(Harness::config(self, node))
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<AnyValue> {
        Harness::requests(self, asked, node).into_iter().map(AnyValue::new).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, AnyValue)> {
        Harness::ask(self, asking).map(|(node, request)| (node, AnyValue::new(request)))
    }

    fn observe(
        &self,
        members: &Members<'_, AnyProtocol>,
        moved: NodeId,
        facts: &mut AnyValue,
    ) -> Result<(), Broken> {
        typed(members, |members| Harness::observe(self, members, moved, facts.get_mut()))
    }

    fn explore(
        &self,
        members: &Members<'_, AnyProtocol>,
        moved: NodeId,
        happened: &Happened<'_, AnyProtocol>,
        before: &AnyValue,
        facts: &mut AnyValue,
    ) -> Result<bool, Broken> {
        let facts: &mut E::Facts = facts.get_mut();
        if self.hears_clients() {
            if let Some((id, request)) = happened.asked {
                Harness::asked(self, moved, id, request.get(), facts);
            }
            for (id, response) in happened.answered {
                Harness::answered(self, moved, *id, response.get(), facts)?;
            }
        }
        typed(members, |members| Harness::observe(self, members, moved, facts))?;
        Ok(facts != before.get::<E::Facts>())
    }

    fn judges_durable_states(&self) -> bool {
        Harness::judges_durable_states(self)
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &AnyValue, facts: &mut AnyValue) {
        Harness::asked(self, node, id, request.get(), facts.get_mut());
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &AnyValue,
        facts: &mut AnyValue,
    ) -> Result<(), Broken> {
        Harness::answered(self, node, id, response.get(), facts.get_mut())
    }

    fn vouch(&self, answer: &Answer<'_, AnyProtocol>, facts: &AnyValue) -> Result<(), Broken> {
        let Answer { node, state, request, response } = *answer;
        let answer = Answer::<E::Protocol> {
            node,
            state: state.get(),
            request: request.get(),
            response: response.get(),
        };
        Harness::vouch(self, &answer, facts.get())
    }

    fn tolerates(&self, nodes: &[NodeId], members: &Members<'_, AnyProtocol>) -> bool {
        E::TOLERATES.is_some_and(|tolerates| {
            typed(members, |members| tolerates(self, &Down { nodes, members }))
        })
    }

    fn crashed(&self, node: NodeId, orphans: &SortedSet<RequestId>, facts: &mut AnyValue) {
        Harness::crashed(self, node, orphans, facts.get_mut());
    }

    fn settled(&self, members: &Members<'_, AnyProtocol>, facts: &AnyValue) -> Result<(), Broken> {
        typed(members, |members| Harness::settled(self, members, facts.get()))
    }

    fn counts_records(&self) -> bool {
        E::COUNTS_RECORDS
    }

    fn prelude(&self) -> Vec<(usize, AnyTimer)> {
        let prelude = Harness::prelude(self).into_iter();
        prelude.map(|(node, timer)| (node, AnyTimer::new(timer))).collect()
    }

    fn begins_settled(&self) -> bool {
        Harness::begins_settled(self)
    }

    fn may_arrive(&self, message: &AnyValue) -> bool {
        Harness::may_arrive(self, message.get())
    }

    fn is_within(&self, members: &Members<'_, AnyProtocol>) -> bool {
        typed(members, |members| Harness::is_within(self, members))
    }

    fn measures(
        &self,
        members: &Members<'_, AnyProtocol>,
        facts: &AnyValue,
    ) -> Vec<(&'static str, f64)> {
        typed(members, |members| Harness::measures(self, members, facts.get()))
    }
}

/// A [`Scope`] of any harness.
pub(crate) struct AnyScope {
    pub(crate) what: &'static str,
    pub(crate) setup: &'static str,
    pub(crate) bounds: Bounds,
    pub(crate) timers: Vec<(AnyTimer, u8)>,
    pub(crate) syncs: Syncs,
    pub(crate) is_symmetric: bool,
    pub(crate) breaks: Option<&'static str>,
    pub(crate) goals: Makes<Goal<Explorable>>,
    pub(crate) awaited: Makes<Eventually<Explorable>>,
}

type Makes<T> = Box<dyn Fn() -> Vec<T> + Sync>;

impl AnyScope {
    pub(crate) fn new<E: Harness>(scope: Scope<E>) -> Self {
        let Scope { goals, awaited, .. } = scope;
        let timers = scope.timers.into_iter();
        AnyScope {
            what: scope.what,
            setup: scope.setup,
            bounds: scope.bounds,
            timers: timers.map(|(timer, fires_max)| (AnyTimer::new(timer), fires_max)).collect(),
            syncs: scope.syncs,
            is_symmetric: scope.is_symmetric,
            breaks: scope.breaks,
            goals: Box::new(|| {
                goals.iter().map(|(name, holds)| Goal::new(name, judge::<E>(*holds))).collect()
            }),
            awaited: Box::new(|| {
                let each = awaited.iter().map(|it| Eventually {
                    name: it.name,
                    after: it.after.map(|after| Box::new(judge::<E>(after)) as _),
                    comes: Box::new(judge::<E>(it.comes)),
                });
                each.collect()
            }),
        }
    }
}

fn judge<E: Harness>(holds: Predicate<E>) -> impl Fn(&Snapshot<'_, Explorable>) -> bool {
    move |cluster| holds(&Moment::new(cluster))
}
