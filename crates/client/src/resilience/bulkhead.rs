//! A bulkhead: a limit on the requests in flight to one endpoint, so that a slow one cannot take all tasks and memory.

#[derive(Clone, Copy, Debug)]
pub(super) struct Bulkhead {
    in_flight: u32,
    /// 0 for no limit.
    in_flight_max: u32,
}

impl Bulkhead {
    pub(super) fn new(in_flight_max: u32) -> Self {
        Bulkhead { in_flight: 0, in_flight_max }
    }

    /// Counts a request, if there is room.
    pub(super) fn enter(&mut self) -> bool {
        let has_room = self.in_flight_max == 0 || self.in_flight < self.in_flight_max;
        self.in_flight += u32::from(has_room);
        has_room
    }

    /// Ends a request that has entered.
    pub(super) fn leave(&mut self) {
        self.in_flight -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_bulkhead_admits_one_for_each_that_leaves() {
        let mut bulkhead = Bulkhead::new(2);
        assert_eq!([(); 4].map(|()| bulkhead.enter()), [true, true, false, false]);
        bulkhead.leave();
        assert_eq!([(); 2].map(|()| bulkhead.enter()), [true, false]);
    }

    #[test]
    fn zero_is_no_limit() {
        let mut bulkhead = Bulkhead::new(0);
        assert!((0..1000).all(|_| bulkhead.enter()));
    }
}
