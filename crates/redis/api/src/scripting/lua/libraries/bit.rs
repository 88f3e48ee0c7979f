//! `bit`: operations on numbers as 32 bits with a sign, with the interface of LuaBitOp.

use mlua::Variadic;

use super::library::Library;

/// The lowest 32 bits of the nearest integer.
fn bits(number: f64) -> i32 {
    number.round_ties_even().rem_euclid(4_294_967_296.0) as u32 as i32
}

pub(super) fn fill(bit: &Library) -> mlua::Result<()> {
    let unary = |name, operation: fn(i32) -> i32| {
        bit.add(name, move |_, _, number: f64| Ok(operation(bits(number))))
    };
    unary("tobit", |number| number)?;
    unary("bnot", |number| !number)?;
    unary("bswap", i32::swap_bytes)?;
    let fold = |name, operation: fn(i32, i32) -> i32| {
        bit.add(name, move |_, _, (first, rest): (f64, Variadic<f64>)| {
            Ok(rest.into_iter().map(bits).fold(bits(first), operation))
        })
    };
    fold("band", |one, other| one & other)?;
    fold("bor", |one, other| one | other)?;
    fold("bxor", |one, other| one ^ other)?;
    let shift = |name, operation: fn(i32, u32) -> i32| {
        bit.add(name, move |_, _, (number, by): (f64, f64)| {
            Ok(operation(bits(number), bits(by) as u32 & 31))
        })
    };
    shift("lshift", |number, by| number << by)?;
    shift("rshift", |number, by| (number as u32 >> by) as i32)?;
    shift("arshift", |number, by| number >> by)?;
    shift("rol", i32::rotate_left)?;
    shift("ror", i32::rotate_right)?;
    // A negative number of digits asks for capitals.
    bit.add("tohex", |_, _, (number, digits): (f64, Option<f64>)| {
        let digits = digits.map_or(8, bits);
        let text =
            format!("{:08x}", bits(number)).split_off(8 - digits.unsigned_abs().min(8) as usize);
        Ok(if digits < 0 { text.to_uppercase() } else { text })
    })
}
