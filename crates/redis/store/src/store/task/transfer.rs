//! Exports and imports queues.
//!
//! The RDB format has no queues, and Redis refuses a whole file for one unknown type. So a queue travels as a hash with a field
//! for each task, and one for its limits. A hash that has only such fields is imported as a queue. The index is built again.

use bytes::Bytes;
use quorate_rdb::{self as rdb, Element};

use super::queue::{Queue, TASKS};
use crate::command::Kind;
use crate::level::StoreLevel;
use crate::replication::Edit;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::store::dump::{Page, PageLimit};
use crate::store::elements::{Elements, Outcome};
use crate::store::layout::ELEMENT_PREFIX_BYTES;
use crate::store::value::Value;
use crate::task::records::{Exported, Head, Record};
use crate::task::workflow::Flow;
use crate::task::{
    Action, ID_BYTES_MAX, Limits, PAYLOAD_BYTES_MAX, PRIORITY_MAX, REASON_BYTES_MAX,
    RESULTS_BYTES_MAX, SIGNAL_BYTES_MAX,
};
use crate::wire::Stored;

/// Comes before the id in the name of a field. The number is the version of the field's value.
const MARK: &[u8] = b"quorate-task-1:";
/// The name of the field with the limits.
const LIMITS: &str = "quorate-queue-1";
/// No imported number is higher, so that counting on from it never overflows.
const NUMBER_MAX: u64 = 1 << 62;
/// An import raises the shard's counter at most to this. Locks share it, and no client may push their tokens out of Lua's range.
const ADOPTED_TOKEN_MAX: u64 = 1 << 46;

/// A part of a queue.
#[derive(Default)]
pub(in crate::store) struct QueuePart {
    /// Each task with its id.
    tasks: Vec<(Bytes, Exported)>,
    limits: Option<Limits>,
}

impl QueuePart {
    fn of(elements: &[Element]) -> Option<QueuePart> {
        let mut part = QueuePart::default();
        for element in elements {
            match element {
                Element::Field { name, value, deadline: None } if name == LIMITS => {
                    part.limits =
                        Some(Limits::decode(value.clone()).ok().filter(|it| it.restricts())?);
                }
                _ => part.tasks.push(task_in(element)?),
            }
        }
        let mut head = Head::default();
        part.tasks
            .iter()
            .all(|(_, it)| head.add_step_queues(&it.record.life).is_ok())
            .then_some(part)
    }

    /// Below this level, some replica would take the part for a plain hash.
    fn level(&self) -> StoreLevel {
        if self.tasks.iter().any(|(_, it)| it.record.life.flow.is_some()) {
            return StoreLevel::Unbounded;
        }
        let is_managed =
            self.limits.is_some() || self.tasks.iter().any(|(_, it)| it.record.life.is_managed);
        if is_managed { StoreLevel::Managed } else { StoreLevel::Packed }
    }
}

impl Store {
    /// The tasks from an id on.
    pub(in crate::store) fn queue_page(
        &self,
        elements: &Elements,
        from: &[u8],
        room: PageLimit,
    ) -> Outcome<Page> {
        let queue = self.load_queue(elements.clone())?;
        let mut page = Page { kind: rdb::Kind::Hash, elements: Vec::new(), next: None };
        let (limits, mut bytes) = (queue.head.management.limiter.limits, 0);
        if from.is_empty() && limits.restricts() {
            let (name, value) = (LIMITS.into(), limits.encode());
            page.elements.push(Element::Field { name, value, deadline: None });
        }
        for task in self.tasks_from(&queue, from) {
            let (id, record) = task?;
            if room.is_filled_by(page.elements.len(), bytes) {
                page.next = Some(id);
                break;
            }
            let value = self.export_task(&queue, &id, record)?;
            let field = Element::Field { name: field_name(&id), value, deadline: None };
            bytes += field.bytes();
            page.elements.push(field);
        }
        Ok(page)
    }

    /// The edits of a Redis replica's hash: for the tasks whose records a command has written, or else for all.
    pub(in crate::store) fn queue_edits(
        &self,
        elements: &Elements,
        written: Option<&[Bytes]>,
    ) -> Outcome<Vec<Edit>> {
        let queue = self.load_queue(elements.clone())?;
        let edit = |name, value| match value {
            Some(value) => Edit::Field { name, value, deadline: None },
            None => Edit::Remove { kind: Kind::Hash, name },
        };
        let ids: Vec<Bytes> = match written {
            Some(written) => {
                let tasks = written.iter().filter(|raw| raw[ELEMENT_PREFIX_BYTES - 1] == TASKS);
                tasks.map(|raw| raw.slice(ELEMENT_PREFIX_BYTES..)).collect()
            }
            None => {
                let ids = self.tasks_from(&queue, &[]).map(|task| task.map(|(id, _)| id));
                ids.collect::<Result<_, _>>()?
            }
        };
        let limits = queue.head.management.limiter.limits;
        let mut edits = vec![edit(LIMITS.into(), limits.restricts().then(|| limits.encode()))];
        for id in ids {
            let task = self.load_task(&queue, &id)?.map(|it| self.export_task(&queue, &id, it));
            edits.push(edit(field_name(&id), task.transpose()?));
        }
        Ok(edits)
    }

    /// The value of a task's field.
    fn export_task(&self, queue: &Queue, id: &[u8], mut record: Record) -> Outcome<Bytes> {
        // So the first field tells which level all of them need.
        record.life.is_managed |= queue.head.is_managed;
        if queue.head.flow.is_some() {
            record.life.flow.get_or_insert(Flow::beginning(record.life.changed_at));
        }
        let results =
            (0..=record.life.plan.last_step()).map(|step| match record.life.has_result_of(step) {
                true => self.load_text(&queue.result_key(id, step)),
                false => Ok(Bytes::new()),
            });
        let results = results.collect::<Result<_, _>>()?;
        let payload = self.load_text(&queue.payload_key(id))?;
        Ok(Exported { last_token: queue.head.last_token, record, payload, results }.encode())
    }

    /// The tasks in the elements of a payload, if it is a part of a queue. `extended` is the value that gets the elements.
    pub(in crate::store) fn queue_part(
        &self,
        elements: &[Element],
        extended: Option<&Value>,
    ) -> Option<QueuePart> {
        if self.rules() < StoreLevel::Packed || extended.is_some_and(|it| it.kind != Kind::Tasks) {
            return None;
        }
        QueuePart::of(elements).filter(|part| part.level() <= self.rules())
    }

    /// Adds tasks to a queue, which may be a new one.
    pub(in crate::store) fn extend_queue(&mut self, key: &Bytes, part: &QueuePart) -> Outcome {
        let mut open = self.open_queue(key, true)?.ok_or(Refusal::NoSuchKey)?;
        let queue = &mut open.queue;
        for (id, task) in &part.tasks {
            queue.head.add_step_queues(&task.record.life)?;
            if self.load_task(queue, id)?.is_some() {
                return Err(Refusal::PayloadFormat.into());
            }
        }
        queue.head.is_managed |= part.level() >= StoreLevel::Managed;
        if let Some(limits) = part.limits {
            (queue.head.management.limiter.limits, queue.has_changed) = (limits, true);
        }
        for (id, Exported { last_token, record, payload, results }) in &part.tasks {
            self.adopt_token(ADOPTED_TOKEN_MAX.min(*last_token));
            let head = &mut queue.head;
            head.last_token = head.last_token.max(*last_token);
            head.next_number = head.next_number.max(record.number + 1);
            head.changed_at = head.changed_at.max(record.life.changed_at);
            self.save_text(queue.payload_key(id), payload);
            for (step, result) in (0..).zip(results) {
                self.save_text(queue.result_key(id, step), result);
            }
            self.save_task(queue, id, None, record);
        }
        self.close_queue(key, open)?;
        Ok(Reply::Done)
    }
}

/// The level that an element of a payload needs, if it is a field of an exported queue.
pub(in crate::store) fn level_of_queue_field(element: &Element) -> Option<StoreLevel> {
    QueuePart::of(std::slice::from_ref(element)).map(|part| part.level())
}

pub(in crate::store) fn is_field_of_limits(element: &Element) -> bool {
    element.name().is_some_and(|name| name == LIMITS)
}

fn field_name(id: &[u8]) -> Bytes {
    [MARK, id].concat().into()
}

fn task_in(element: &Element) -> Option<(Bytes, Exported)> {
    let Element::Field { name, value, deadline: None } = element else { return None };
    let id = name.strip_prefix(MARK).filter(|id| (1..=ID_BYTES_MAX).contains(&id.len()))?;
    Some((name.slice_ref(id), Exported::decode(value.clone()).ok().filter(is_sound)?))
}

/// Whether a task from a client is within the limits, and its parts agree.
fn is_sound(Exported { last_token, record, payload, results }: &Exported) -> bool {
    let Record { number, result_bytes, life } = record;
    let began = life.failing_since().unwrap_or_default();
    let numbers = [*last_token, *number, life.due.0, life.until.0, life.changed_at.0, began.0];
    // A periodic task also has the last result of an earlier run.
    let earlier = if life.plan.schedule.is_some() { PAYLOAD_BYTES_MAX as u64 } else { 0 };
    let signals = u64::from(life.signals().count_ones()) * SIGNAL_BYTES_MAX as u64;
    // A step that ends counts only the results up to its own. Later ones would stay behind when the task is removed.
    let has_only_earlier_results =
        life.steps_done == life.step && (!life.has_result || life.plan.schedule.is_some());
    let details = &life.details;
    life.plan.is_valid()
        && life.has_sound_flow()
        && details.priority <= PRIORITY_MAX
        && details.zone.is_valid()
        && details.history.is_valid()
        && details.next_due.is_none_or(|due| due.0 <= NUMBER_MAX)
        && details.undo_reason.as_ref().is_none_or(|reason| reason.len() <= REASON_BYTES_MAX)
        && (has_only_earlier_results || life.action == Action::Undo || life.state.is_finished())
        && numbers.into_iter().all(|number| number <= NUMBER_MAX)
        && life.token <= *last_token
        && life.step <= life.plan.last_step()
        && life.steps_done as usize <= results.len()
        && life.reason.as_ref().is_none_or(|reason| reason.len() <= REASON_BYTES_MAX)
        && results.len() == life.plan.last_step() as usize + 1
        && results.iter().chain([payload]).all(|text| text.len() <= PAYLOAD_BYTES_MAX)
        && (0..).zip(results).all(|(step, text)| text.is_empty() || life.has_result_of(step))
        && *result_bytes <= RESULTS_BYTES_MAX
        && results.iter().map(|text| text.len() as u64).sum::<u64>()
            <= result_bytes + earlier + signals
}
