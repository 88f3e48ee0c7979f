//! A correct node.

use quorate_core::{NodeId, Out, SortedMap, SortedSet};

use super::{BITS, Bit, CommonCoin, Config, Message, Seen, Word};

/// A node that follows the protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Voter {
    /// All that it has said. This is on disk.
    said: SortedSet<Message>,
    /// The senders of each message, this node included.
    heard: SortedMap<Message, SortedSet<NodeId>>,
    round: u32,
    /// The coin of the last round that it has finished, and what it had seen there.
    last: Option<(Bit, Seen)>,
    decided_in: Option<u32>,
}

impl Voter {
    /// The nodes that it has heard say each message, itself included.
    pub fn heard(&self) -> &SortedMap<Message, SortedSet<NodeId>> {
        &self.heard
    }

    /// What it has decided.
    pub fn decided(&self) -> Option<Bit> {
        BITS.into_iter().find(|bit| self.said.contains(&Message::Decided(*bit)))
    }

    /// The round at whose end it has decided. None if it was told the decision, or has crashed since.
    pub fn decided_in(&self) -> Option<u32> {
        self.decided_in
    }

    /// The round that it is in; the first is 1.
    pub fn round(&self) -> u32 {
        self.round
    }

    /// All that it has said.
    pub fn said(&self) -> &SortedSet<Message> {
        &self.said
    }

    /// The coin of the last round that it has finished since it started, and what it had seen there.
    pub fn last(&self) -> Option<(Bit, Seen)> {
        self.last
    }

    pub(super) fn recover(
        config: &Config,
        proposal: Bit,
        said: SortedSet<Message>,
        out: &mut Out<'_, CommonCoin>,
    ) -> Self {
        let rounds = said.iter().filter_map(|message| match message {
            Message::Round(round, _) => Some(*round),
            Message::Decided(_) => None,
        });
        let round = rounds.max().unwrap_or(1);
        let heard = said.iter().map(|message| (*message, SortedSet::from([config.me]))).collect();
        let mut voter = Voter { said, heard, round, ..Voter::default() };
        voter.say(config, Message::Round(1, Word::Estimate(proposal)), out);
        voter
    }

    pub(super) fn resend(&self, config: &Config, out: &mut Out<'_, CommonCoin>) {
        let has_stopped = self.has_stopped(config);
        for message in
            self.said.iter().filter(|it| !has_stopped || matches!(it, Message::Decided(_)))
        {
            config.others().for_each(|to| out.send(to, *message));
        }
    }

    pub(super) fn hear(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Out<'_, CommonCoin>,
    ) {
        if self.has_stopped(config) || !self.heard.entry(message).or_default().insert(from) {
            return;
        }
        match message {
            // One of f + 1 nodes is correct.
            Message::Decided(bit) if self.count(message) > config.f() => {
                self.decide(config, bit, out)
            }
            // Slower nodes need the echoes of a round that this one has left.
            Message::Round(round, Word::Estimate(_)) if round < self.round => {
                self.echo(config, round, out);
            }
            _ => {}
        }
        while let Some(estimate) = self.finish_round(config, out) {
            self.round += 1;
            self.say(config, Message::Round(self.round, Word::Estimate(estimate)), out);
        }
    }

    /// Goes as far in the round as the messages allow. At its end, returns the estimate for the next.
    fn finish_round(&mut self, config: &Config, out: &mut Out<'_, CommonCoin>) -> Option<Bit> {
        let round = self.round;
        self.echo(config, round, out);
        if !self.has_voted(round) {
            let bit = BITS.into_iter().find(|bit| self.is_backed(config, *bit))?;
            self.say(config, Message::Round(round, Word::Vote(bit)), out);
        }
        let mut seen = self.seen(config, Word::Vote, None)?;
        if config.confirms {
            // A node ends the round with one bit only if n − f nodes confirm it. One of those is correct and has confirmed before
            // the first correct share is out. So the bit is fixed before the adversary learns the coin.
            let all = [Seen::Only(BITS[0]), Seen::Only(BITS[1]), Seen::Both];
            if !all.into_iter().any(|it| self.has_said(round, Word::Confirm(it))) {
                self.say(config, Message::Round(round, Word::Confirm(seen)), out);
            }
            let both = Some(Word::Confirm(Seen::Both));
            seen = self.seen(config, |bit| Word::Confirm(Seen::Only(bit)), both)?;
        }
        self.say(config, Message::Round(round, Word::Share), out);
        let coin = self.coin(config, round)?;
        self.last = Some((coin, seen));
        let estimate = match seen {
            Seen::Only(bit) => bit,
            Seen::Both => coin,
        };
        // Every other correct node has seen this bit alone, or takes the coin. So all begin the next round with it.
        if seen == Seen::Only(coin)
            || (seen != Seen::Both && config.mutants.has("decides_without_the_coin"))
        {
            self.decided_in = self.decided_in.or(self.decided().is_none().then_some(round));
            self.decide(config, estimate, out);
        }
        (round < config.rounds_max).then_some(estimate)
    }

    /// Repeats each estimate of f + 1 nodes. So a bit that is backed at one correct node is backed at all in the end.
    fn echo(&mut self, config: &Config, round: u32, out: &mut Out<'_, CommonCoin>) {
        let needed = if config.mutants.has("echoes_any_estimate") { 1 } else { config.f() + 1 };
        for message in BITS.map(|bit| Message::Round(round, Word::Estimate(bit))) {
            if self.count(message) >= needed && !config.mutants.has("never_echoes") {
                self.say(config, message, out);
            }
        }
    }

    /// Whether a bit is in the paper's `bin_values`: it is then the estimate of a correct node in this round.
    fn is_backed(&self, config: &Config, bit: Bit) -> bool {
        self.count(Message::Round(self.round, Word::Estimate(bit))) > 2 * config.f()
    }

    /// What n − f nodes have said in this round, by the words for one bit and for both. Only backed bits count.
    fn seen(&self, config: &Config, only: fn(Bit) -> Word, both: Option<Word>) -> Option<Seen> {
        let needed = config.nodes.len() - config.f();
        let message = |word| Message::Round(self.round, word);
        let backed = || BITS.into_iter().filter(|bit| self.is_backed(config, *bit));
        if let Some(bit) = backed().find(|bit| self.count(message(only(*bit))) >= needed) {
            return Some(Seen::Only(bit));
        }
        if backed().count() < 2 {
            return None;
        }
        let words = backed().map(only).chain(both);
        let senders: SortedSet<&NodeId> =
            words.filter_map(|word| self.heard.get(&message(word))).flatten().collect();
        (senders.len() >= needed).then_some(Seen::Both)
    }

    /// The coin of a round, once f + 1 shares are here.
    pub(super) fn coin(&self, config: &Config, round: u32) -> Option<Bit> {
        let is_known = self.count(Message::Round(round, Word::Share)) > config.f();
        is_known.then(|| Bit(config.coins.rotate_right(round.wrapping_sub(1)) & 1 == 1))
    }

    pub(super) fn has_voted(&self, round: u32) -> bool {
        BITS.into_iter().any(|bit| self.has_said(round, Word::Vote(bit)))
    }

    fn has_said(&self, round: u32, word: Word) -> bool {
        self.said.contains(&Message::Round(round, word))
    }

    /// Of 2f + 1 nodes that have decided, f + 1 are correct. Their announcements are enough for all others.
    fn has_stopped(&self, config: &Config) -> bool {
        self.decided().is_some_and(|bit| self.count(Message::Decided(bit)) > 2 * config.f())
    }

    fn count(&self, message: Message) -> usize {
        self.heard.get(&message).map_or(0, SortedSet::len)
    }

    fn decide(&mut self, config: &Config, bit: Bit, out: &mut Out<'_, CommonCoin>) {
        if self.decided().is_none() {
            self.say(config, Message::Decided(bit), out);
        }
    }

    /// Stores a message and sends it to all, unless it has done so before.
    fn say(&mut self, config: &Config, message: Message, out: &mut Out<'_, CommonCoin>) {
        if self.said.insert(message) {
            out.persist(message);
            self.heard.entry(message).or_default().insert(config.me);
            config.others().for_each(|to| out.send(to, message));
        }
    }
}
