//! SUNION, SINTER, SDIFF and SINTERCARD.

use std::collections::HashSet;

use super::{Failure, Merged, Source, Words, numbered, parse_integer};
use crate::session::reply_writer::ReplyWriter;

type Members = HashSet<Vec<u8>>;

pub(super) async fn merge(
    name: &str,
    source: &mut Source,
    args: &Words,
    reply: &mut ReplyWriter<'_>,
) -> Merged<()> {
    let is_count = name == "sintercard";
    let (keys, options) =
        if is_count { numbered(args)? } else { (args.get(1..).unwrap_or_default(), &[][..]) };
    let limit = limit(options)?;
    let mut merged: Option<Members> = None;
    for key in keys {
        let members = source.elements(key, &[b"SMEMBERS", key]).await?;
        let members = members.iter().filter_map(|member| member.as_bytes().map(<[u8]>::to_vec));
        let members = members.collect();
        merged = Some(match merged {
            None => members,
            Some(merged) => combined(name, merged, members),
        });
    }
    let merged = merged.unwrap_or_default();
    if is_count {
        reply.unsigned(merged.len().min(limit) as u64);
    } else {
        reply.set(merged.len());
        merged.iter().for_each(|member| reply.bulk(member));
    }
    Ok(())
}

fn combined(name: &str, mut merged: Members, members: Members) -> Members {
    match name {
        "sunion" => merged.extend(members),
        "sdiff" => merged.retain(|member| !members.contains(member)),
        _ => merged.retain(|member| members.contains(member)),
    }
    merged
}

/// Parses `[LIMIT limit]`, where 0 means no limit.
fn limit(options: &Words) -> Merged<usize> {
    match options {
        [] => Ok(usize::MAX),
        [word, limit] if word.eq_ignore_ascii_case(b"LIMIT") => {
            let limit = parse_integer(limit).and_then(|limit| usize::try_from(limit).ok());
            limit.map(|limit| if limit == 0 { usize::MAX } else { limit }).ok_or(Failure::Arguments)
        }
        _ => Err(Failure::Arguments),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_combined_as_on_one_server() {
        let set = |text: &str| text.bytes().map(|byte| vec![byte]).collect::<Members>();
        assert_eq!(combined("sunion", set("ab"), set("bc")), set("abc"));
        assert_eq!(combined("sinter", set("ab"), set("bc")), set("b"));
        assert_eq!(combined("sdiff", set("ab"), set("bc")), set("a"));
    }
}
