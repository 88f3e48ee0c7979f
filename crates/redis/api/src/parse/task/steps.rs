//! The steps of a saga in `TASK.ADD`.

use bytes::Bytes;
use quorate_core::SortedSet;
use quorate_redis::task::{Awaited, STEP_BYTES_MAX, STEPS_MAX, StepRules, Wait};

use super::{moment, option_named};
use crate::parse::lock::above_zero;
use crate::parse::words::{Parsed, integer};

const OPTIONS: [&str; 6] = ["TRIES", "QUEUE", "WAIT", "UNTIL", "SIGNAL", "OPTIONAL"];

/// The words behind `STEPS`.
pub(super) fn names(names: &[Bytes]) -> Parsed<Vec<Bytes>> {
    check_names(names)?;
    // `STEPS a b TRIES 3` would otherwise be a saga of four steps.
    if names.windows(2).any(|it| option_named(&it[0]).is_some() && integer(&it[1]).is_ok())
        || names.iter().any(|name| name == "CRON")
    {
        return Err("ERR syntax error: STEPS must be the last option".into());
    }
    Ok(names.to_vec())
}

/// The words behind the first `STEP`: a name and its options, and so again behind each further `STEP`.
pub(super) fn with_rules(mut words: &[Bytes]) -> Parsed<(Vec<Bytes>, Vec<StepRules>)> {
    let (mut names, mut rules) = (Vec::new(), Vec::new());
    loop {
        let (name, options) = words.split_first().ok_or("ERR syntax error: STEP needs a name")?;
        let (own, rest) = rules_in(options)?;
        names.push(name.clone());
        rules.push(own);
        check_names(&names)?;
        let [_, further @ ..] = rest else { return Ok((names, rules)) };
        words = further;
    }
}

/// The name of a step queue.
pub(super) fn queue(name: &Bytes) -> Parsed<Bytes> {
    let name = Some(name.clone()).filter(|name| (1..=STEP_BYTES_MAX).contains(&name.len()));
    name.ok_or_else(|| {
        format!("ERR the name of a step queue has between 1 and {STEP_BYTES_MAX} bytes").into()
    })
}

/// The options of one step, and the words from the next `STEP` on.
fn rules_in(mut words: &[Bytes]) -> Parsed<(StepRules, &[Bytes])> {
    let (mut rules, mut end, mut given) = (StepRules::default(), None, SortedSet::new());
    while let [word, rest @ ..] = words
        && !word.eq_ignore_ascii_case(b"step")
    {
        let option = OPTIONS.into_iter().find(|name| word.eq_ignore_ascii_case(name.as_bytes()));
        let option = option.ok_or_else(|| {
            let options = OPTIONS.join(", ");
            format!("ERR syntax error: the options of a step are {options}; those of the task come before the first STEP")
        })?;
        if !given.insert(option) {
            return Err(format!("ERR syntax error: {option} is given twice for one step").into());
        }
        words = rest;
        if let "SIGNAL" | "OPTIONAL" = option {
            continue;
        }
        let argument = words
            .split_off_first()
            .ok_or_else(|| format!("ERR syntax error: {option} needs an argument"))?;
        match option {
            "TRIES" => rules.tries = Some(above_zero(argument, option)?.get()),
            "QUEUE" => rules.queue = queue(argument)?,
            _ if end.is_some() => return Err("ERR WAIT and UNTIL exclude each other".into()),
            _ => end = Some(moment(argument, option, option == "UNTIL")?),
        }
    }
    let awaited = match (given.contains("SIGNAL"), given.contains("OPTIONAL")) {
        (false, true) => return Err("ERR OPTIONAL needs SIGNAL".into()),
        (true, _) if end.is_none() => {
            return Err("ERR SIGNAL needs a time-out: give WAIT or UNTIL".into());
        }
        (true, false) => Awaited::Signal,
        (true, true) => Awaited::OptionalSignal,
        (false, false) => Awaited::Time,
    };
    if end.is_some() && rules != StepRules::default() {
        return Err(
            "ERR no worker runs a step that waits, so it takes neither TRIES nor QUEUE".into()
        );
    }
    rules.wait = end.map(|end| Wait { awaited, end });
    Ok((rules, words))
}

fn check_names(names: &[Bytes]) -> Parsed<()> {
    if names.len() > STEPS_MAX {
        return Err(format!("ERR a saga has at most {STEPS_MAX} steps").into());
    }
    if names.iter().any(|name| !(1..=STEP_BYTES_MAX).contains(&name.len())) {
        return Err(
            format!("ERR the name of a step has between 1 and {STEP_BYTES_MAX} bytes").into()
        );
    }
    if names.iter().collect::<SortedSet<_>>().len() < names.len() {
        return Err("ERR two steps have the same name".into());
    }
    Ok(())
}
