//! A client blocks on an empty list, and a rival pushes two elements and pops one. The rival must not come first.
//!
//! A fault may end the registration, and then the rival may win. So the waiter never presents its ticket. If it gets an offer
//! with its first ticket, one leader has known it from before the push until after the rival's pop. That may be a
//! deposed leader, so the waiter asks again through other nodes before the race counts as lost.

use bytes::Bytes;
use quorate_redis::blocking::{Block, Poll, Status, WaiterId};
use quorate_redis::collection::{Collection, End, ListAction};
use quorate_redis::command::Kind;
use quorate_redis::{Command, Reply, SlotRange};

use super::history::{Fate, items};

/// How many polls in a row must have the offer. Each goes to a random node, and a new leader gives a new ticket.
const POLLS_TO_CONVICT: u32 = 12;

/// One race after the other, each on a new key.
#[derive(Default)]
pub(super) struct Races {
    number: u64,
    stage: Stage,
    ticket: u64,
    has_rival_won: bool,
    /// How many polls have had the offer since the rival's pop.
    offers: u32,
    /// How many races were judged.
    pub(super) judged: usize,
}

#[derive(Clone, Copy, Default)]
enum Stage {
    #[default]
    Block,
    PushAndPop,
    /// The batch has ended after the push.
    Pop,
    Poll,
    Take,
}

impl Races {
    pub(super) fn command(&self) -> Command {
        let key = Bytes::from(format!("{{queues}}race{}", self.number));
        let id = WaiterId(u64::MAX - self.number);
        let attempt = Command::Collection(Collection::Pop {
            kind: Kind::List,
            keys: vec![key.clone()],
            from: End::First,
            count: 1,
        });
        match self.stage {
            Stage::Block | Stage::Poll => {
                Block::Poll(Poll { id, ticket: None, slots: SlotRange::ALL, attempt }).into()
            }
            Stage::PushAndPop => {
                let values = vec!["first".into(), "second".into()];
                let action = ListAction::Push { values, to: End::Last, only_if_exists: false };
                Command::Batch(vec![Command::Collection(Collection::List { key, action }), attempt])
            }
            Stage::Pop => attempt,
            Stage::Take => Block::Take { id, attempt }.into(),
        }
    }

    /// Takes note of what became of the command.
    pub(super) fn settle(&mut self, fate: Fate<&Reply>) -> Result<(), String> {
        let reply = if let Fate::Done(reply) = fate { reply } else { &Reply::Missing };
        self.stage = match (self.stage, Status::from_reply(reply), items(reply)) {
            (Stage::Block, Some(status), _) => {
                self.ticket = status.ticket;
                Stage::PushAndPop
            }
            (Stage::PushAndPop, _, [_]) => Stage::Pop,
            (Stage::PushAndPop, _, [_, popped]) => self.note_pop(popped),
            (Stage::Pop, ..) => self.note_pop(reply),
            (Stage::Poll, Some(Status { ticket, offer: Some(_) }), _) if ticket == self.ticket => {
                self.offers += 1;
                match self.has_rival_won {
                    true if self.offers == POLLS_TO_CONVICT => {
                        return Err(
                            "a later command has taken the element of a blocked client".into()
                        );
                    }
                    true => Stage::Poll,
                    false => {
                        self.judged += 1;
                        Stage::Take
                    }
                }
            }
            _ => {
                self.number += 1;
                Stage::Block
            }
        };
        Ok(())
    }

    fn note_pop(&mut self, reply: &Reply) -> Stage {
        (self.has_rival_won, self.offers) = (!items(reply).is_empty(), 0);
        Stage::Poll
    }
}
