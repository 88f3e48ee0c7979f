//! The choices of a Byzantine node. A simulation draws them, and an exploration tries each.

use quorate_core::{Out, Protocol};

/// Whether something happens that does so one time in `times`.
pub(super) fn one_in<P: Protocol>(times: u32, out: &mut Out<'_, P>) -> bool {
    out.choose(times) == 0
}

/// Any one of the items, or none if there are none.
pub(super) fn any<T, P: Protocol>(
    items: impl IntoIterator<Item = T>,
    out: &mut Out<'_, P>,
) -> Option<T> {
    let mut items: Vec<T> = items.into_iter().collect();
    let count = items.len() as u32;
    (count > 0).then(|| items.swap_remove(out.choose(count) as usize))
}
