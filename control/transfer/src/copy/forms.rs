//! Rewrites replicated requests to simpler ones with the same result.
//!
//! A server only replicates a request that has changed something, so the conditions of the request were true.
//! Without its conditions, a request depends on less, and older targets accept it. Even the same version
//! refuses some forms, unless they come from a primary.
//!
//! Commands that clients send and the target lacks, such as XACKDEL, stay as they are.

use command::Args;

use super::changes::{number, option};

/// The words of a request.
pub(crate) type Words<'a> = Vec<&'a [u8]>;

/// What a rewrite has to know beyond the request.
pub(crate) struct FormContext<'c> {
    /// The version of Redis whose commands all targets have.
    pub(crate) version: (u32, u32),
    /// Whether fields of a hash may have deadlines.
    pub(crate) has_field_deadlines: &'c dyn Fn(&[u8]) -> bool,
}

/// The requests that replace a request with the command `name`. `None` if the request stays as it is.
pub(crate) fn rewrite<'a>(
    name: &str,
    args: &Args<'a>,
    context: &FormContext<'_>,
) -> Option<Vec<Words<'a>>> {
    let from = |index| Vec::from_iter(args.iter().skip(index));
    let with_command = |command: &'a [u8]| vec![[vec![command], from(1)].concat()];
    let key = args.get(1)?;
    Some(match name {
        "del" | "unlink" if args.len() > 2 || context.version < (4, 0) => {
            let command = if context.version < (4, 0) { b"DEL" } else { args.get(0)? };
            from(1).into_iter().map(|key| vec![command, key]).collect()
        }
        "set" if args.len() == 5 && args.is_word(3, "pxat") && context.version >= (6, 2) => {
            return None;
        }
        "set" if args.len() > 3 => set_each(&[key, args.get(2)?], &from(3), context),
        "setnx" | "getset" | "mset" | "msetnx" => set_each(&from(1), &[], context),
        "msetex" => {
            let rest = from(2);
            let count = usize::try_from(number(args, 1)?).ok()?;
            let (pairs, options) = rest.split_at_checked(count.checked_mul(2)?)?;
            set_each(pairs, options, context)
        }
        // Redis itself replicates the forms with a condition as DEL.
        "delex" if args.len() == 2 => with_command(b"DEL"),
        "renamenx" => with_command(b"RENAME"),
        // The source has executed the COPY, so the target must do so even if it has the key.
        "copy" => vec![[from(0), vec![b"REPLACE"]].concat()],
        "smove" => {
            vec![vec![b"SREM", key, args.get(3)?], vec![b"SADD", args.get(2)?, args.get(3)?]]
        }
        "hsetnx" => with_command(b"HMSET"),
        "hgetdel" => vec![[vec![b"HDEL", key], from(4)].concat()],
        "hsetex" => set_fields(args, context)?,
        "xadd" | "xtrim" => add_or_trim(args)?,
        "xgroup|setid" if context.version < (7, 0) => vec![args.iter().take(5).collect()],
        "xgroup|createconsumer" if context.version < (6, 2) => Vec::new(),
        _ => return None,
    })
}

/// The options that concern the deadline, among those of a command like SET.
fn expiry_of<'a, 'o>(mut options: &'o [&'a [u8]]) -> &'o [&'a [u8]] {
    while let Some(first) = options.first() {
        let (len, is_expiry) = match first.to_ascii_lowercase().as_slice() {
            b"ex" | b"px" | b"exat" | b"pxat" => (2, true),
            b"keepttl" => (1, true),
            b"ifeq" | b"ifne" | b"ifdeq" | b"ifdne" => (2, false),
            b"nx" | b"xx" | b"fnx" | b"fxx" | b"get" => (1, false),
            // The target has to decide about an option of a later version.
            _ => return options,
        };
        let (option, rest) = options.split_at(len.min(options.len()));
        if is_expiry {
            return option;
        }
        options = rest;
    }
    options
}

fn set_each<'a>(
    pairs: &[&'a [u8]],
    options: &[&'a [u8]],
    context: &FormContext<'_>,
) -> Vec<Words<'a>> {
    let set = |&[key, value]: &[&'a [u8]; 2]| -> Vec<Words<'a>> {
        match expiry_of(options) {
            [unit, time] if unit.eq_ignore_ascii_case(b"pxat") && context.version < (6, 2) => {
                vec![vec![b"SET", key, value], vec![b"PEXPIREAT", key, time]]
            }
            expiry => vec![[&[b"SET", key, value], expiry].concat()],
        }
    };
    pairs.as_chunks().0.iter().flat_map(set).collect()
}

/// Rewrites HSETEX. Redis 8 replicates HINCRBYFLOAT as HSETEX, and Valkey 9 does so for every increment of a
/// field that has a deadline.
fn set_fields<'a>(args: &Args<'a>, context: &FormContext<'_>) -> Option<Vec<Words<'a>>> {
    let words = Vec::from_iter(args.iter());
    let at = option(args, 2, &["fields"])?;
    let key = args.get(1)?;
    let count = usize::try_from(number(args, at + 1)?).ok()?;
    let (pairs, later) = words.get(at + 2..)?.split_at_checked(count.checked_mul(2)?)?;
    let options = [words.get(2..at)?, later].concat();
    let head = words.get(at..at + 2)?;
    let set = [&[b"HMSET", key], pairs].concat();
    Some(match expiry_of(&options) {
        [] => vec![set],
        [keep] if keep.eq_ignore_ascii_case(b"keepttl") && !(context.has_field_deadlines)(key) => {
            vec![set]
        }
        [unit, time] if unit.eq_ignore_ascii_case(b"pxat") => {
            let fields = Vec::from_iter(pairs.iter().step_by(2).copied());
            vec![set, [&[b"HPEXPIREAT", key, time], head, &fields].concat()]
        }
        expiry => vec![[&[b"HSETEX", key], expiry, head, pairs].concat()],
    })
}

/// Rewrites XADD and XTRIM. An approximate trim is replicated as an exact one with its LIMIT, and IDMP is
/// replicated with an id. Clients may send neither form.
fn add_or_trim<'a>(args: &Args<'a>) -> Option<Vec<Words<'a>>> {
    let mut kept = vec![args.get(0)?, args.get(1)?];
    let mut at = 2;
    let mut producer = None;
    while let Some(word) = args.get(at) {
        let (len, is_kept) = match word.to_ascii_lowercase().as_slice() {
            b"maxlen" | b"minid" if args.is_word(at + 1, "~") => return None,
            b"maxlen" | b"minid" => (2 + usize::from(args.is_word(at + 1, "=")), true),
            b"delref" | b"acked" => (1, true),
            b"keepref" | b"nomkstream" => (1, false),
            b"limit" => (2, false),
            b"idmp" => {
                producer = args.get(at + 1).zip(args.get(at + 2));
                (3, false)
            }
            _ => break,
        };
        kept.extend(args.iter().skip(at).take(if is_kept { len } else { 0 }));
        at += len;
    }
    if kept.len() == at {
        return None;
    }
    kept.extend(args.iter().skip(at));
    let mut requests = vec![kept];
    if let Some((producer, message)) = producer {
        requests.push(vec![b"XIDMPRECORD", args.get(1)?, producer, message, args.get(at)?]);
    }
    Some(requests)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy::changes::{command_table, framer};

    fn rewritten(text: &str, version: (u32, u32)) -> String {
        let (mut request, mut spans) = (Vec::new(), Vec::new());
        resp::encode::request(&mut request, &Vec::from_iter(text.split(' ').map(str::as_bytes)));
        framer().next(&request, &mut spans).unwrap();
        let args = Args::new(&request, &spans);
        let (command, _) = command_table().unwrap().replicated(&args).unwrap();
        let context = FormContext { version, has_field_deadlines: &|key| key == b"expiring" };
        let Some(requests) = rewrite(command.name(), &args, &context) else {
            return "same".to_owned();
        };
        Vec::from_iter(requests.iter().map(|words| String::from_utf8(words.join(&b' ')).unwrap()))
            .join(", ")
    }

    #[test]
    fn conditions_and_private_forms_are_removed() {
        for (request, expected) in [
            ("UNLINK a b", "UNLINK a, UNLINK b"),
            ("DELEX a", "DEL a"),
            ("MSETNX a 1 b 2", "SET a 1, SET b 2"),
            ("SET a 1 PXAT 5", "same"),
            ("SET a 1 IFEQ px KEEPTTL", "SET a 1 KEEPTTL"),
            ("SET a 1 NX LATER 1", "SET a 1 LATER 1"),
            ("MSETEX 2 a 1 b 2 NX PXAT 5", "SET a 1 PXAT 5, SET b 2 PXAT 5"),
            ("SMOVE a b m", "SREM a m, SADD b m"),
            ("HGETDEL a FIELDS 2 f g", "HDEL a f g"),
            ("HSETEX a KEEPTTL FIELDS 1 f 2.5", "HMSET a f 2.5"),
            ("HSETEX expiring FXX KEEPTTL FIELDS 1 f 1", "HSETEX expiring KEEPTTL FIELDS 1 f 1"),
            ("HSETEX a FIELDS 2 f 1 g 2 PXAT 5", "HMSET a f 1 g 2, HPEXPIREAT a 5 FIELDS 2 f g"),
            ("XADD a MAXLEN = 6 LIMIT 10 6-0 limit b", "XADD a MAXLEN = 6 6-0 limit b"),
            ("XADD a IDMP p i 6-0 f v", "XADD a 6-0 f v, XIDMPRECORD a p i 6-0"),
            ("XADD a ACKED MAXLEN 6 6-0 f v", "same"),
            ("XTRIM a MINID 2 KEEPREF", "XTRIM a MINID 2"),
        ] {
            assert_eq!(rewritten(request, (7, 0)), expected);
        }
    }

    #[test]
    fn old_targets_get_their_forms() {
        assert_eq!(rewritten("SET a 1 PXAT 5", (6, 0)), "SET a 1, PEXPIREAT a 5");
        assert_eq!(rewritten("XGROUP SETID a g 1-0 ENTRIESREAD 1", (6, 2)), "XGROUP SETID a g 1-0");
        assert_eq!(rewritten("UNLINK a", (3, 2)), "DEL a");
    }
}
