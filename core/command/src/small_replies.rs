//! Commands whose replies are always small: a number, a status, or a short string.
//!
//! The proxy limits how many requests with possibly large replies a client may have in flight.
//! These commands are exempt. If in doubt, leave a command out: a missing command is only slower at
//! the start of a long pipeline, but a wrong one circumvents the limit.

use std::sync::LazyLock;

/// The names of the commands. They must stay sorted, because `args_max` uses a binary search.
const ALWAYS: &str = "\
    append arcount ardel ardelrange arinsert arlen armset arnext arring arseek arset bitcount \
    bitop bitpos copy decr decrby del delex delifeq digest exists expire expireat expiretime \
    geoadd geodist geosearchstore getbit hdel hexists hincrby hincrbyfloat hlen hmset hset hsetex \
    hsetnx hstrlen incr incrby incrbyfloat increx linsert llen lpush lpushx lrem lset ltrim move \
    mset msetex msetnx persist pexpire pexpireat pexpiretime pfadd pfcount pfmerge psetex pttl \
    rename renamenx restore rpush rpushx sadd scard sdiffstore setbit setex setnx setrange \
    sintercard sinterstore sismember smove srem strlen sunionstore touch ttl type unlink vadd \
    vcard vdim vismember vrem vsetattr xack xadd xcfgset xdel xidmprecord xlen xnack xsetid xtrim \
    zadd zcard zcount zdiffstore zincrby zinterstore zlexcount zrangestore zrank zrem \
    zremrangebylex zremrangebyrank zremrangebyscore zrevrank zscore zunionstore";

/// `SET key value`. With more arguments it may return the old value.
const SET_ARGS: usize = 3;

/// The maximum number of arguments (including the name) with which the reply is small.
pub(crate) fn args_max(name: &str) -> usize {
    static SORTED: LazyLock<Vec<&str>> = LazyLock::new(|| ALWAYS.split_whitespace().collect());
    if name == "set" {
        SET_ARGS
    } else if SORTED.binary_search(&name).is_ok() {
        usize::MAX
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CommandTable;

    #[test]
    fn names_are_sorted_unique_and_valid() {
        let table = CommandTable::load().unwrap();
        let names: Vec<&str> = ALWAYS.split_whitespace().collect();
        assert!(names.is_sorted_by(|one, next| one < next));
        assert!(names.iter().all(|name| table.lookup(name.as_bytes()).is_some()));
    }

    #[test]
    fn set_only_has_a_large_reply_if_it_returns_the_old_value() {
        let table = CommandTable::load().unwrap();
        let may_be_large = |name: &str, args| {
            let command = table.lookup(name.as_bytes()).unwrap();
            command.may_have_large_reply(args)
        };
        assert!(!may_be_large("SET", 3));
        assert!(may_be_large("SET", 4));
        assert!(!may_be_large("del", 1000));
        assert!(may_be_large("get", 2));
        assert!(may_be_large("eval", 3));
    }
}
