//! The laws of a merge, for every type: random updates at three copies that now and then merge.

use quorate_core::{LabMutants, NodeId};

use super::Object;
use super::counters::{Count, PnCounter};
use super::or_map::{Edit as ListEdit, Lists};
use super::registers::{Registers, Write};
use super::sets::{Change, Sets};
use super::text::{Edit, Text};

const RUNS: u64 = 200;
const STEPS: u64 = 30;

/// Numbers that a seed draws: a multiplicative congruential generator, of which the upper bits are used.
struct Draw(u64);

impl Draw {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(0xd134_2543_de82_ef95).wrapping_add(1);
        (self.0 >> 33) % bound
    }
}

fn merged<T: Object>(one: &T, other: &T) -> T {
    let mut all = one.clone();
    all.receive(other, LabMutants::NONE);
    all
}

/// Demands the laws of all copies that come about. `operation` has an operation for a number.
fn laws_hold<T: Object>(operation: fn(u64) -> T::Operation) {
    for seed in 1..=RUNS {
        let mut draw = Draw(seed);
        let mut copies = [T::default(), T::default(), T::default()];
        for _ in 0..STEPS {
            let at = draw.below(3) as usize;
            if draw.below(4) == 0 {
                let other = copies[draw.below(3) as usize].clone();
                copies[at].receive(&other, LabMutants::NONE);
            } else {
                let replica = NodeId(at as u64 + 1);
                copies[at].update(replica, &operation(draw.below(1 << 20)), LabMutants::NONE);
            }
        }
        let [a, b, c] = &copies;
        assert_eq!(merged(a, b), merged(b, a), "commutative, seed {seed}");
        assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)), "associative, seed {seed}");
        assert_eq!(merged(a, a), *a, "idempotent, seed {seed}");
        assert_eq!(merged(&merged(a, b), b), merged(a, b), "nothing is taken twice, seed {seed}");
    }
}

fn letter(number: u64) -> char {
    char::from(b'a' + (number % 3) as u8)
}

#[test]
fn counters_merge_by_the_laws() {
    laws_hold::<PnCounter>(|number| if number % 3 == 0 { Count::Down } else { Count::Up });
}

#[test]
fn registers_merge_by_the_laws() {
    laws_hold::<Registers>(|number| Write(number as u32));
}

#[test]
fn sets_merge_by_the_laws() {
    laws_hold::<Sets>(|number| match number % 5 {
        0 | 1 => Change::Remove(letter(number / 5)),
        _ => Change::Add(letter(number / 5)),
    });
}

#[test]
fn maps_merge_by_the_laws() {
    laws_hold::<Lists>(|number| {
        let (list, item) = (letter(number / 8), letter(number / 24));
        match number % 8 {
            0 => ListEdit::RemoveList(list),
            1 | 2 => ListEdit::RemoveItem(list, item),
            _ => ListEdit::Write(list, item, number as u32),
        }
    });
}

#[test]
fn texts_merge_by_the_laws() {
    laws_hold::<Text>(|number| {
        let (place, char) = (number as usize / 32, letter(number / 8));
        match number % 8 {
            0 | 1 => Edit::Delete(place),
            2 | 3 => Edit::Insert(place, char),
            4 | 5 => Edit::Before(char),
            _ => Edit::Next(char),
        }
    });
}

#[test]
#[should_panic(expected = "idempotent")]
fn a_merge_that_adds_is_found() {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    struct Sum(u64);
    impl Object for Sum {
        type Operation = ();
        type Done = ();

        fn update(&mut self, _: NodeId, (): &(), _: LabMutants) {
            self.0 += 1;
        }

        fn receive(&mut self, other: &Self, _: LabMutants) {
            self.0 += other.0;
        }
    }
    laws_hold::<Sum>(|_| ());
}
