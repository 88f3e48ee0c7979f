//! Replaces and forgets tasks, retries all that have failed, and sets the limits of a queue.

use bytes::Bytes;

use super::queue::Queue;
use crate::reply::Reply;
use crate::store::Store;
use crate::store::elements::Outcome;
use crate::task::life::Life;
use crate::task::records::{NEVER, Record, Section};
use crate::task::{LISTED_MAX, Setting, Start, State, Task, TaskRefusal};

impl Store {
    /// Gives a stored periodic task the payload and the plan of a new one. It keeps its history.
    pub(super) fn reschedule_task(
        &mut self,
        queue: &mut Queue,
        id: &[u8],
        mut task: Record,
        payload: &Bytes,
        start: Start,
        new: Life,
    ) -> Outcome<()> {
        let (now, before, payload_key) = (self.meta.now, task.listing(), queue.payload_key(id));
        self.advance_task(now, queue, &mut task.life);
        let has_other_steps = !task.life.has_steps_of(&new);
        // An undo must get the payload that its step had.
        if (has_other_steps && task.life.has_begun())
            || (task.life.is_begun_saga() && self.load_text(&payload_key)? != *payload)
        {
            return Err(TaskRefusal::InProgress.into());
        }
        if has_other_steps {
            self.remove_results(queue, id, &task);
            (task.result_bytes, task.life.has_result) = (0, false);
        }
        match payload.is_empty() {
            true => self.pending.set(payload_key, None),
            false => self.save_text(payload_key, payload),
        }
        task.life.reschedule(now, start, new);
        self.update_task(queue, id, before, &task);
        Ok(())
    }

    /// Removes a stored task, unless it is in progress.
    pub(super) fn discard_task(
        &mut self,
        queue: &mut Queue,
        id: &[u8],
        task: &mut Record,
    ) -> Result<(), TaskRefusal> {
        let before = task.listing();
        self.advance_task(self.meta.now, queue, &mut task.life);
        if task.life.is_in_progress() {
            return Err(TaskRefusal::InProgress);
        }
        self.remove_task(queue, id, before, task);
        Ok(())
    }

    /// See [`Task::Forget`].
    pub(super) fn forget_task(&mut self, command: &Task, id: &[u8]) -> Outcome {
        let Some(mut open) = self.open_queue_for(command)? else { return Ok(Reply::Integer(0)) };
        let task = self.load_task(&open.queue, id)?;
        let Some(mut task) = task.filter(|it| !it.life.is_forgotten(self.meta.now)) else {
            return Ok(Reply::Integer(0));
        };
        self.discard_task(&mut open.queue, id, &mut task)?;
        self.close_queue(command.key(), open)?;
        Ok(Reply::Integer(1))
    }

    /// See [`Task::RetryAll`].
    pub(super) fn retry_tasks(
        &mut self,
        command: &Task,
        sections: &[Section],
        count: u32,
    ) -> Outcome {
        let reply =
            |counts: [u64; 2]| Reply::List(counts.map(|it| Reply::Integer(it as i64)).into());
        let Some(mut open) = self.open_queue_for(command)? else { return Ok(reply([0, 0])) };
        let (now, queue) = (self.meta.now, &mut open.queue);
        self.sweep_section(queue, State::Running.into(), LISTED_MAX as usize)?;
        let mut retried = 0;
        for section in sections {
            let entries = self.due_entries(NEVER, queue, *section);
            let entries: Vec<_> =
                entries.take(count.min(LISTED_MAX) as usize - retried).collect::<Result<_, _>>()?;
            for (rank, id) in &entries {
                let mut task = self.indexed_task(queue, id)?;
                let before = task.listing();
                self.advance_task(now, queue, &mut task.life);
                task.life.retry(now)?;
                queue.head.index_mut(*section).floor = *rank;
                self.save_task(queue, id, Some(before), &task);
            }
            retried += entries.len();
        }
        let left = sections.iter().map(|section| queue.head.index(*section).count).sum();
        match retried {
            0 => self.close_swept(command.key(), open)?,
            _ => self.close_queue(command.key(), open)?,
        }
        Ok(reply([retried as u64, left]))
    }

    /// See [`Task::Configure`].
    pub(super) fn configure_queue(&mut self, command: &Task, settings: &[Setting]) -> Outcome {
        let Some(mut open) = self.open_queue_for(command)? else { return Ok(Reply::Done) };
        let limits = &mut open.queue.head.management.limiter.limits;
        let changed = limits.with(settings);
        if changed != *limits {
            *limits = changed;
            open.queue.has_changed = true;
            self.close_queue(command.key(), open)?;
        }
        Ok(Reply::Done)
    }
}
