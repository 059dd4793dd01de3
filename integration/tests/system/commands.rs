//! A generator for each write command, with its options.
//!
//! | in a generator          | stands for                                                                     |
//! |-------------------------|--------------------------------------------------------------------------------|
//! | `(A/B C)`, `[A/B C]`    | one of these; the second form also for nothing                                 |
//! | `$l`                    | one of two keys of a [kind](KINDS). All `$k` of a request have one random kind |
//! | `%v`, `%m`, `%i`, `%f`  | a value, one of six members, a number from 1 to 4, a fraction                  |
//! | `%ex`, `%at`            | a time to live and a deadline, in seconds; `%pex` and `%pat` in milliseconds   |
//! | `%id`, `%old`           | a new and a recent id of a stream                                              |

use command::CommandTable;
use integration::RedisServer;
use integration::random::Random;
use integration::redis_server::RedisOptions;
use integration::value::Value;

use crate::clients::{ask, texts};

/// The words of a request.
pub(crate) type Request = Vec<Vec<u8>>;

/// Strings, numbers, bitmaps, lists, hashes, sets, sorted sets, places, streams with given and with generated ids,
/// HyperLogLogs, arrays, and the suggestions of a module. `w` are streams for MINID: after XDEL, it can leave a node without entries, and Redis 8.8 then
/// cannot load its own snapshot. `v` are streams without groups, for XDELEX with DELREF: Redis 8.8 does not replicate one that only removes
/// the pending entry of a deleted message, so each replica would differ.
pub(crate) const KINDS: &str = "snblhezgxypawuv";

/// Deadlines that are given as such are later, and those from a time to live earlier.
pub(crate) const ABSOLUTE_MIN_MS: u64 = 5_000_000_000_000;

/// The DUMP of the number 10.
const PAYLOAD: &[u8] = b"\x00\xc0\n\n\x00n\x9fWE\x0e\xaec\xbb";

const OF_ALL: &str = "
    SET $s %v [NX/XX] [GET] [EX %ex/PX %pex/EXAT %at/PXAT %pat/KEEPTTL]
    (SETNX/GETSET/APPEND) $s %v
    SETEX $s %ex %v
    PSETEX $s %pex %v
    (MSET/MSETNX) $s %v $n %i
    GETEX $s [EX %ex/PX %pex/EXAT %at/PXAT %pat/PERSIST]
    GETDEL $s
    SETRANGE $s %i %v
    (INCR/DECR) $n
    (INCRBY/DECRBY) $n %i
    INCRBYFLOAT $n %f
    SETBIT $b (%i/999) (0/1)
    BITFIELD $b [OVERFLOW SAT/OVERFLOW FAIL/OVERFLOW WRAP] (SET/INCRBY) (u4/i8) %i %i
    BITOP (AND $b/OR $b/XOR $b/NOT) $b $b
    (DEL/UNLINK) $k [$k]
    (RENAME/RENAMENX) $k $k
    COPY $k $k [DB %db] [REPLACE]
    MOVE $k %db
    RESTORE $n (0 %dump/%pex %dump/%pat %dump ABSTTL) [REPLACE] [IDLETIME %i]
    EXPIRE $k %ex [NX/XX/GT/LT]
    PEXPIRE $k %pex [NX/XX/GT/LT]
    EXPIREAT $k (%at/%at/1) [NX/XX/GT/LT]
    PEXPIREAT $k %pat [NX/XX/GT/LT]
    PERSIST $k
    (LPUSH/RPUSH) $l %m %m %v %m %m %m %m %m
    (LPUSHX/RPUSHX) $l %m %m
    (LPOP/RPOP) $l [%i]
    (BLPOP/BRPOP) $l $l 0.01
    (LMPOP/BLMPOP 0.01) 2 $l $l (LEFT/RIGHT) [COUNT %i]
    LMOVE $l $l (LEFT/RIGHT) (LEFT/RIGHT)
    BLMOVE $l $l (LEFT/RIGHT) (LEFT/RIGHT) 0.01
    (RPOPLPUSH $l $l/BRPOPLPUSH $l $l 0.01)
    LINSERT $l (BEFORE/AFTER) %m %v
    LSET $l %i %v
    LREM $l (0/1/-1) %m
    LTRIM $l 1 (-1/99)
    SORT $l [BY nosort] [LIMIT 0 9] [DESC] ALPHA STORE $l
    (HSET/HMSET) $h %m %i %m %v
    HSETNX $h %m %i
    HINCRBY $h %m %i
    HINCRBYFLOAT $h %m %f
    HDEL $h %m [%m]
    SADD $e %m %m %i
    SREM $e %m [%m]
    SPOP $e [%i]
    SMOVE $e $e %m
    (SUNIONSTORE/SINTERSTORE/SDIFFSTORE) $e $e $e
    ZADD $z [NX/XX/GT/LT] [CH] (INCR/%i %m %i %m %i %m) %f %m
    ZINCRBY $z %f %m
    ZREM $z %m
    (ZPOPMIN/ZPOPMAX) $z [%i]
    (BZPOPMIN/BZPOPMAX) $z $z 0.01
    (ZMPOP/BZMPOP 0.01) 2 $z $z (MIN/MAX) [COUNT %i]
    (ZREMRANGEBYRANK $z %i %i/ZREMRANGEBYSCORE $z %i %f/ZREMRANGEBYLEX $g - +)
    (ZUNIONSTORE/ZINTERSTORE) $z 2 $z $z [WEIGHTS 1 2] [AGGREGATE MIN/AGGREGATE MAX]
    ZDIFFSTORE $z 2 $z $z
    ZRANGESTORE $z $z (0 -1/0 %i REV/1 99 BYSCORE LIMIT 0 9)
    GEOADD $g [NX/XX] [CH] %f %i %m %i %f %m
    (GEORADIUS $g 2 2/GEORADIUSBYMEMBER $g %m) 300 km [COUNT 9 ASC] STORE $g
    GEOSEARCHSTORE $g $g FROMLONLAT 2 2 (BYRADIUS 300/BYBOX 500 500) km [DESC]
    PFADD $p %m %i
    PFMERGE $p $p
    XADD $x [NOMKSTREAM] [MAXLEN 50/MAXLEN ~ 9999/MAXLEN ~ 9999 LIMIT 10] %id %m %v
    XADD $x %id %m %v
    XADD $y * %m %v
    XADD $w [MINID %old] %id %m %v
    XTRIM ($x MAXLEN 9/$w MINID %old)
    XDEL $x %old
    XSETID $x %id
    XGROUP CREATE $x (g/g/other) (0/$) [MKSTREAM]
    XGROUP (CREATECONSUMER $x g idle/DELCONSUMER $x g idle/DELCONSUMER $x g %m/DESTROY $x other/SETID $x g %old)
    XREADGROUP GROUP g %m [COUNT %i] [BLOCK 10] [NOACK] STREAMS $x >
    XACK $x g %old
    XCLAIM $x g %m 0 %old [IDLE %i] [RETRYCOUNT %i] [FORCE] [JUSTID]
    XAUTOCLAIM $x g %m 0 0 [COUNT %i] [JUSTID]";

const OF_NEWER: &str = "
    SET $s %v IFEQ %m [GET] [PX %pex/KEEPTTL]
    MSETEX 2 $s %v $n %i [NX/XX] [EX %ex/PXAT %pat/KEEPTTL]
    (HEXPIRE $h %ex/HPEXPIRE $h %pex/HEXPIREAT $h %at/HPEXPIREAT $h %pat) [NX/XX/GT/LT] FIELDS 2 m0 (m1/m2/m3)
    (HPERSIST/HGETDEL) $h FIELDS 1 %m
    HGETEX $h [EX %ex/PXAT %pat/PERSIST] FIELDS 1 %m
    HSETEX $h [FNX/FXX] [PX %pex/EXAT %at/KEEPTTL] FIELDS 1 %m %i";

const OF_VALKEY: &str = "DELIFEQ $s %m";

const OF_REDIS8: &str = "
    SET $s %v IFNE %m
    DELEX $s [IFEQ %m/IFNE %m]
    INCREX $n [BYINT %i/BYFLOAT %f] [UBOUND 9/SATURATE UBOUND 9] [EX %ex/PXAT %pat ENX/PERSIST]
    BITOP (DIFF/DIFF1/ANDOR/ONE) $b $b $b
    XADD $x (KEEPREF/DELREF/ACKED) MAXLEN 9 %id %m %v
    (XDELEX $x/XACKDEL $x g) [KEEPREF/ACKED] IDS 2 %old %old
    (XDELEX $v/XACKDEL $x g) DELREF IDS 2 %old %old
    XADD $v %id %m %v
    XNACK $x g (SILENT/FAIL/FATAL) IDS 1 %old
    XCFGSET $x IDMP-MAXSIZE %i
    ARSET $a %i %v
    (ARMSET $a %i %v/ARINSERT $a %v/ARRING $a 4 %v/ARSEEK $a %i/ARDEL $a %i/ARDELRANGE $a %i %i)";

const OF_MODULE: &str = "(FT.SUGADD $u %m %i/FT.SUGADD $u %m %i/FT.SUGDEL $u %m)";

/// The remaining options. Only some versions have each, or they calculate other digits, so only backups repeat them.
const RARE_FORMS: &str = "
    BITFIELD $b GET u4 0 INCRBY u4 %i %i GET i8 %i
    (SET $s %v/DELEX $s) (IFDEQ/IFDNE) 0123456789abcdef
    MSETEX 1 $s %v (PX %pex/EXAT %at)
    INCREX $n [LBOUND 0] (PX %pex/EXAT %at)
    RESTORE $n 0 %dump REPLACE FREQ %i
    SORT $l [GET #] ASC ALPHA STORE $l
    HGETEX $h (PX %pex/EXAT %at) FIELDS 1 %m
    HSETEX $h [NX/XX] (EX %ex/PXAT %pat) FIELDS 1 %m %i
    (ZUNIONSTORE/ZINTERSTORE) $z 2 $z $z AGGREGATE (SUM/COUNT)
    ZRANGESTORE $g $g - + BYLEX
    (GEORADIUS $g 2 2/GEORADIUSBYMEMBER $g %m) (300000 M/190 MI/990000 FT) [COUNT 9 ANY] [DESC] (STORE $g/STOREDIST $z)
    GEOSEARCHSTORE $z $g (FROMMEMBER %m/FROMLONLAT 2 2) BYRADIUS (300000 M/190 MI/990000 FT) [ASC] [COUNT 9/COUNT 9 ANY] [STOREDIST]
    GEOSEARCHSTORE $g $g BYPOLYGON 3 0 0 9 0 0 9
    XADD $x MAXLEN = 50 %id %m %v
    XTRIM $x MAXLEN (= 9/~ 9999 LIMIT 10) [KEEPREF/DELREF/ACKED]
    XSETID $x %id ENTRIESADDED 99999 MAXDELETEDID 1-0
    XGROUP (CREATE $x g 0/SETID $x g %old) ENTRIESREAD %i
    XREADGROUP GROUP g %m CLAIM 0 STREAMS $x >
    XCLAIM $x g %m 0 %old [TIME 1] [LASTID %old]
    XNACK $x g FAIL IDS 1 %old [RETRYCOUNT %i] [FORCE]
    XCFGSET $x IDMP-DURATION 9999";

/// Options without a generator, and why.
const OPTIONS_WITHOUT_GENERATOR: [(&str, &str); 2] = [
    ("WITHCOORD WITHDIST WITHHASH", "servers refuse them together with STORE"),
    ("IDMP IDMPAUTO", "only a primary may send them together with an id"),
];

/// Write commands without a generator, and why.
const WITHOUT_GENERATOR: [(&str, &str); 5] = [
    ("vadd vrem vsetattr", "Redis 8.8 does not replicate every VADD, so each replica would differ"),
    (
        "flushall flushdb swapdb function|flush function|restore",
        "they would destroy what the other clients check",
    ),
    ("function|load function|delete", "the client `functions` sends them"),
    ("migrate", "it sends keys to a server that is no part of the site"),
    (
        "pfdebug restore-asking slotsrestore xidmprecord trimslots cluster|flushslot",
        "servers send them, or their developers",
    ),
];

/// The generators for servers of one kind. Without any, those that all servers accept.
pub(crate) fn generators(is_redis8: bool, is_valkey: bool) -> Vec<&'static str> {
    let tables = [
        (OF_ALL, true),
        (OF_NEWER, is_redis8 || is_valkey),
        (OF_REDIS8, is_redis8),
        (OF_VALKEY, is_valkey),
    ];
    tables
        .iter()
        .filter(|(_, is_used)| *is_used)
        .flat_map(|(table, _)| table.trim().lines().map(str::trim))
        .collect()
}

/// The same for servers with RediSearch.
pub(crate) fn generators_with_module(is_redis8: bool, is_valkey: bool) -> Vec<&'static str> {
    [generators(is_redis8, is_valkey), vec![OF_MODULE]].concat()
}

/// All generators of all servers. Each server refuses some.
pub(crate) fn generators_with_rare_forms() -> Vec<&'static str> {
    let mut all = generators(true, true);
    all.extend(RARE_FORMS.trim().lines().map(str::trim));
    all
}

/// Keys of all kinds in one slot.
pub(crate) struct Family {
    pub(crate) prefix: String,
    pub(crate) database: u8,
    last_id: u64,
}

impl Family {
    pub(crate) fn new(prefix: String, database: u8) -> Self {
        Self { prefix, database, last_id: 9 }
    }

    /// The destination of MOVE and COPY.
    pub(crate) fn other_database(&self) -> u8 {
        self.database + 4
    }

    pub(crate) fn request(&mut self, generator: &str, random: &mut Random) -> Request {
        let mut line = generator.to_owned();
        while let Some((start, end)) = line.find(['(', '[']).zip(line.find([')', ']'])) {
            let nothing = line[start..].starts_with('[').then_some("");
            let chosen = (*random
                .pick(&Vec::from_iter(line[start + 1..end].split('/').chain(nothing))))
            .to_owned();
            line.replace_range(start..=end, &chosen);
        }
        let line = line.replace("$k", &format!("${}", char::from(*random.pick(KINDS.as_bytes()))));
        line.split_whitespace().map(|word| self.word(word, random)).collect()
    }

    fn word(&mut self, word: &str, random: &mut Random) -> Vec<u8> {
        // Far apart, so that the result of GT and LT does not depend on the moment.
        let seconds = 1000 * (10 + random.below(1_000_000));
        Vec::from(match word {
            "%dump" => return PAYLOAD.to_vec(),
            "%v" if random.below(8) == 0 => format!("v{seconds:02000}"),
            "%v" | "%m" => format!("m{}", random.below(6)),
            "%i" => (1 + random.below(4)).to_string(),
            "%f" => format!("{}.5", random.below(4)),
            "%ex" => seconds.to_string(),
            "%pex" => (seconds * 1000).to_string(),
            "%at" => (ABSOLUTE_MIN_MS / 1000 + seconds).to_string(),
            "%pat" => (ABSOLUTE_MIN_MS + seconds + 1).to_string(),
            "%db" => self.other_database().to_string(),
            "%old" => format!("{}-0", self.last_id - random.below(6)),
            "%id" => {
                self.last_id += 1;
                format!("{}-0", self.last_id)
            }
            key if key.len() == 2 && key.starts_with('$') => {
                format!("{}{}{}", self.prefix, &key[1..], random.below(2))
            }
            _ => word.to_owned(),
        })
    }
}

#[test]
fn every_write_command_has_a_generator_or_a_reason() {
    let (mut family, mut random) = (Family::new(String::new(), 0), Random::new(1));
    let mut covered = Vec::from_iter(
        WITHOUT_GENERATOR.iter().flat_map(|(names, _)| names.split(' ').map(Vec::from)),
    );
    for generator in generators(true, true).repeat(50) {
        let request = family.request(generator, &mut random);
        covered.extend([
            request[0].to_ascii_lowercase(),
            request[..2].join(&b'|').to_ascii_lowercase(),
        ]);
    }
    let table = CommandTable::load().unwrap();
    let writes = table.commands().filter(|command| command.is_write()).map(command::Command::name);
    assert_eq!(Vec::from_iter(writes.filter(|name| !covered.contains(&Vec::from(*name)))), [""; 0]);
}

/// The words that follow `token` in a reply to COMMAND DOCS.
fn options_in(docs: &Value) -> Vec<String> {
    let Value::Array(items) = docs else { return Vec::new() };
    let named = items
        .windows(2)
        .filter(|pair| texts(&pair[0]) == ["token"])
        .flat_map(|pair| texts(&pair[1]));
    named.chain(items.iter().flat_map(options_in)).collect()
}

#[test]
fn every_option_that_a_server_describes_has_a_generator_or_a_reason() {
    let words = |line: &str| -> Vec<String> {
        line.split([' ', '(', ')', '[', ']', '/']).map(str::to_uppercase).collect()
    };
    let generators: Vec<_> = generators_with_rare_forms().into_iter().map(words).collect();
    let excused: Vec<_> =
        OPTIONS_WITHOUT_GENERATOR.iter().flat_map(|(names, _)| words(names)).collect();
    let mut missing = Vec::new();
    for version in [RedisOptions::redis7, RedisOptions::redis8, RedisOptions::valkey] {
        let server = version(RedisServer::options()).start();
        let mut client = server.client();
        for name in texts(&ask(&mut client, "COMMAND LIST FILTERBY ACLCAT write")) {
            let command = name.split('|').next().unwrap().to_uppercase();
            let own: Vec<_> =
                generators.iter().filter(|words| words.contains(&command)).flatten().collect();
            // Another test demands a reason for a command without any generator.
            if own.is_empty() {
                continue;
            }
            let options = options_in(&ask(&mut client, &format!("COMMAND DOCS {name}")));
            assert!(command != "SET" || options.contains(&"KEEPTTL".to_owned()), "{options:?}");
            let unknown = options.into_iter().map(|option| option.to_uppercase());
            let unknown =
                unknown.filter(|option| !own.contains(&option) && !excused.contains(option));
            missing.extend(unknown.map(|option| format!("{name} {option}")));
        }
    }
    assert_eq!(missing, [""; 0]);
}

#[test]
fn a_backup_only_trusts_forms_that_have_generators() {
    let generated = format!("NUMBER {OF_MODULE} {}", generators_with_rare_forms().join(" "));
    let words = |text: &str| {
        let words = text.split(|it: char| !it.is_ascii_alphabetic() && !".-".contains(it));
        std::collections::BTreeSet::from_iter(words.map(str::to_uppercase))
    };
    let trusted = words(include_str!("../../../control/transfer/src/backup/tested_forms.txt"));
    assert_eq!(Vec::from_iter(trusted.difference(&words(&generated))), [""; 0]);
}
