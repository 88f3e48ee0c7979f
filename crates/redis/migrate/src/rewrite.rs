//! Turns a command as a source sends it to its replicas into one that a client may send, with the same effect.

use bytes::Bytes;
use quorate_redis::number::parse_integer;
use quorate_resp_client::Words;

/// What becomes of an option that has so many words.
enum Fate {
    Keep(usize),
    Drop(usize),
}

/// Judges an option in lower case by the words behind it. None at the end of the options.
type Judge = fn(&[u8], &[Bytes]) -> Option<Fate>;

/// Rewrites a command if it needs that. `name` is in lower case.
pub(crate) fn for_client(name: &str, command: &mut Words) {
    match name {
        "set" => drop_options(command, 3, set_option),
        "xadd" | "xtrim" => drop_options(command, 2, stream_option),
        "hsetex" => put_fields_last(command, 2),
        "hexpire" | "hexpireat" | "hpexpire" | "hpexpireat" | "hgetex" => {
            put_fields_last(command, 1)
        }
        _ => {}
    }
}

fn drop_options(command: &mut Words, mut place: usize, judge: Judge) {
    while let Some([option, rest @ ..]) = command.get(place..) {
        match judge(&option.to_ascii_lowercase(), rest) {
            Some(Fate::Keep(length)) => place += length,
            Some(Fate::Drop(length)) if length <= 1 + rest.len() => {
                drop(command.drain(place..place + length))
            }
            _ => return,
        }
    }
}

/// The source sends a `SET` only if its condition held.
fn set_option(option: &[u8], _: &[Bytes]) -> Option<Fate> {
    Some(match option {
        b"nx" | b"xx" | b"get" => Fate::Drop(1),
        b"ifeq" | b"ifne" | b"ifdeq" | b"ifdne" => Fate::Drop(2),
        b"keepttl" => Fate::Keep(1),
        _ => Fate::Keep(2),
    })
}

fn stream_option(option: &[u8], rest: &[Bytes]) -> Option<Fate> {
    Some(match option {
        b"maxlen" | b"minid" if rest.first().is_some_and(|sign| sign == "=" || sign == "~") => {
            Fate::Keep(3)
        }
        b"maxlen" | b"minid" => Fate::Keep(2),
        b"nomkstream" | b"keepref" | b"delref" | b"acked" => Fate::Keep(1),
        // The source replaces `~` and its threshold by what it has really trimmed. A replica ignores the limit.
        b"limit" => Fate::Drop(2),
        // The source has found that the entry is no repetition.
        b"idmpauto" => Fate::Drop(2),
        b"idmp" => Fate::Drop(3),
        _ => return None,
    })
}

/// Redis 8 also takes options behind `FIELDS count field …`, and passes them on there.
fn put_fields_last(command: &mut Words, words_per_field: usize) {
    let start = (2..command.len()).find(|place| command[*place].eq_ignore_ascii_case(b"fields"));
    let length = start.and_then(|start| {
        let count = usize::try_from(parse_integer(command.get(start + 1)?)?).ok()?;
        count
            .checked_mul(words_per_field)?
            .checked_add(2)
            .filter(|length| *length <= command.len() - start)
    });
    if let Some((start, length)) = start.zip(length) {
        command[start..].rotate_left(length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_resp_client::words;

    #[test]
    fn options_are_rewritten_and_values_that_look_like_them_are_not() {
        let split = |text: &str| words(&text.split(' ').collect::<Vec<_>>());
        for (sent, written) in [
            ("xadd x MAXLEN = 2 LIMIT 100 1-1 limit 5", "xadd x MAXLEN = 2 1-1 limit 5"),
            (
                "xadd x limit 9 IDMP limit i minid = 2 ACKED 1-1 a b",
                "xadd x minid = 2 ACKED 1-1 a b",
            ),
            ("xtrim x MAXLEN = 2 LIMIT 100 DELREF", "xtrim x MAXLEN = 2 DELREF"),
            ("xtrim x MAXLEN 2 LIMIT", "xtrim x MAXLEN 2 LIMIT"),
            ("set nx get IFNE px GET PXAT 7", "set nx get PXAT 7"),
            ("hsetex fields FIELDS 1 ex 1 PXAT 7", "hsetex fields PXAT 7 FIELDS 1 ex 1"),
            ("hpexpireat h 7 FIELDS 2 a fields GT", "hpexpireat h 7 GT FIELDS 2 a fields"),
            ("hpexpireat h 7 FIELDS 9 a", "hpexpireat h 7 FIELDS 9 a"),
        ] {
            let mut command = split(sent);
            for_client(sent.split(' ').next().unwrap(), &mut command);
            assert_eq!(command, split(written));
        }
    }
}
