//! The policies of all commands of Redis 8.8 and Valkey 9.1, and of the commands in `additions.json`.
//!
//! To support a new command, add it here and to the data. Names are the same as in the data:
//! subcommands have the form `container|subcommand`. Each name occurs only once.

use crate::policy::AllServersCommand;
use crate::policy::ClientCommand;
use crate::policy::ClusterCommand;
use crate::policy::FanOutKind;
use crate::policy::LatencyCommand;
use crate::policy::LocalCommand;
use crate::policy::OperatorCommand;
use crate::policy::OperatorPolicy;
use crate::policy::Policy;
use crate::policy::Policy::AnyBackend;
use crate::policy::Policy::Blocking;
use crate::policy::Policy::ClusterDisabled;
use crate::policy::Policy::Container;
use crate::policy::Policy::EvalSha;
use crate::policy::Policy::FanOut;
use crate::policy::Policy::Keyed;
use crate::policy::Policy::KeyedUnlessBlocking;
use crate::policy::Policy::Local;
use crate::policy::Policy::NamedBackend;
use crate::policy::Policy::NamedSlot;
use crate::policy::Policy::Operator;
use crate::policy::Policy::Publish;
use crate::policy::Policy::Refused;
use crate::policy::Policy::Sort;
use crate::policy::ProxyCommand;
use crate::policy::PubSubCommand;
use crate::policy::RefusalReason;
use crate::policy::SlowLogCommand;
use crate::policy::TopicKind;
use crate::policy::TrackingCommand;
use crate::policy::TransactionCommand;

/// For operators: sent to all servers.
const ALL_SERVERS: Policy = operator(OperatorCommand::AllServers);

const fn operator(command: OperatorCommand) -> Policy {
    Operator(OperatorPolicy::Local(command))
}

/// Policies with the names of their commands.
#[rustfmt::skip] // One row per line.
pub(crate) const POLICIES: &[(Policy, &str)] = &[
    // Strings, bits, HyperLogLogs.
    (Keyed, "append decr decrby get getdel getex getrange getset incr incrby incrbyfloat lcs"),
    (Keyed, "msetnx psetex set setex setnx setrange strlen substr"),
    (Keyed, "delex delifeq digest increx"),
    (Keyed, "bitcount bitfield bitfield_ro bitop bitpos getbit setbit"),
    (Keyed, "pfadd pfcount pfmerge"),
    (FanOut(FanOutKind::Mget), "mget"),
    (FanOut(FanOutKind::Mset), "mset"),
    (FanOut(FanOutKind::Msetex), "msetex"),
    // Hashes.
    (Keyed, "hdel hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield"),
    (Keyed, "hscan hset hsetnx hstrlen hvals"),
    (Keyed, "hexpire hexpireat hexpiretime hgetdel hgetex hpersist hpexpire hpexpireat"),
    (Keyed, "hpexpiretime hpttl hsetex httl"),
    // Arrays.
    (Keyed, "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen"),
    (Keyed, "armget armset arnext arop arring arscan arseek arset"),
    // Vector sets.
    (Keyed, "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem"),
    (Keyed, "vsetattr vsim"),
    // Lists.
    (Keyed, "lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem lset ltrim"),
    (Keyed, "rpop rpoplpush rpush rpushx"),
    (Blocking, "blmove blmpop blpop brpop brpoplpush"),
    // Sets.
    (Keyed, "sadd scard sdiff sdiffstore sinter sintercard sinterstore sismember smembers"),
    (Keyed, "smismember smove spop srandmember srem sscan sunion sunionstore"),
    // Sorted sets.
    (Keyed, "zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore zlexcount"),
    (Keyed, "zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore"),
    (Keyed, "zrangestore zrank zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange"),
    (Keyed, "zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion zunionstore"),
    (Blocking, "bzmpop bzpopmax bzpopmin"),
    // Geospatial indexes.
    (Keyed, "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember"),
    (Keyed, "georadiusbymember_ro geosearch geosearchstore"),
    // Streams.
    (Keyed, "xack xadd xautoclaim xclaim xdel xlen xpending xrange xrevrange xsetid xtrim"),
    (Keyed, "xackdel xcfgset xdelex xidmprecord xnack"),
    (Keyed, "xgroup|create xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|setid"),
    (Keyed, "xinfo|consumers xinfo|groups xinfo|stream"),
    (KeyedUnlessBlocking, "xread xreadgroup"),
    (Container, "xgroup xinfo"),
    (AnyBackend, "xgroup|help xinfo|help"),
    // Keys of any type. COPY and MOVE to another database are possible, because it is on the same
    // server.
    (Keyed, "copy dump expire expireat expiretime move persist pexpire pexpireat pexpiretime"),
    (Keyed, "pttl rename renamenx restore ttl type"),
    (Keyed, "object|encoding object|freq object|idletime object|refcount memory|usage"),
    (Sort, "sort sort_ro"),
    (FanOut(FanOutKind::Del), "del"),
    (FanOut(FanOutKind::Unlink), "unlink"),
    (FanOut(FanOutKind::Exists), "exists"),
    (FanOut(FanOutKind::Touch), "touch"),
    (Container, "object memory"),
    (AnyBackend, "object|help memory|help"),
    (ALL_SERVERS, "memory|malloc-stats memory|purge"),
    (Local(LocalCommand::AllServers(AllServersCommand::MemoryDoctor)), "memory|doctor"),
    (Local(LocalCommand::AllServers(AllServersCommand::MemoryStats)), "memory|stats"),
    // The whole key space.
    (Local(LocalCommand::AllServers(AllServersCommand::DbSize)), "dbsize"),
    (Local(LocalCommand::AllServers(AllServersCommand::Scan)), "scan"),
    (Local(LocalCommand::AllServers(AllServersCommand::Keys)), "keys"),
    (Local(LocalCommand::AllServers(AllServersCommand::RandomKey)), "randomkey"),
    (Local(LocalCommand::AllServers(AllServersCommand::Flush)), "flushall flushdb"),
    (Local(LocalCommand::AllServers(AllServersCommand::SwapDb)), "swapdb"),
    // Scripts. Scripts run on the server of their keys, or on any server if there are none.
    (Keyed, "eval eval_ro fcall fcall_ro"),
    (EvalSha, "evalsha evalsha_ro"),
    (Local(LocalCommand::AllServers(AllServersCommand::ScriptLoad)), "script|load"),
    (Local(LocalCommand::AllServers(AllServersCommand::ScriptExists)), "script|exists"),
    (Local(LocalCommand::AllServers(AllServersCommand::ScriptFlush)), "script|flush"),
    (Local(LocalCommand::AllServers(AllServersCommand::Kill)), "function|kill script|kill"),
    (Local(LocalCommand::AllServers(AllServersCommand::FunctionLoad)), "function|load"),
    (Local(LocalCommand::AllServers(AllServersCommand::FunctionDelete)), "function|delete"),
    (Local(LocalCommand::AllServers(AllServersCommand::FunctionFlush)), "function|flush"),
    (Local(LocalCommand::AllServers(AllServersCommand::FunctionRestore)), "function|restore"),
    (Local(LocalCommand::AllServers(AllServersCommand::FunctionStats)), "function|stats"),
    (Local(LocalCommand::ScriptShow), "script|show"),
    // All servers have the same functions.
    (AnyBackend, "function|dump function|help function|list script|help"),
    // The debugger needs its own connection.
    (Refused(RefusalReason::OneServer), "script|debug"),
    (Container, "function script"),
    // Transactions.
    (Local(LocalCommand::Transaction(TransactionCommand::Multi)), "multi"),
    (Local(LocalCommand::Transaction(TransactionCommand::Exec)), "exec"),
    (Local(LocalCommand::Transaction(TransactionCommand::Discard)), "discard"),
    (Local(LocalCommand::Transaction(TransactionCommand::Watch)), "watch"),
    (Local(LocalCommand::Transaction(TransactionCommand::Unwatch)), "unwatch"),
    // Pub/sub.
    (Publish(TopicKind::Channel), "publish"),
    (Publish(TopicKind::SlotChannel), "spublish"),
    (Local(LocalCommand::PubSub(PubSubCommand::Subscribe(TopicKind::Channel))), "subscribe"),
    (Local(LocalCommand::PubSub(PubSubCommand::Subscribe(TopicKind::Pattern))), "psubscribe"),
    (Local(LocalCommand::PubSub(PubSubCommand::Subscribe(TopicKind::SlotChannel))), "ssubscribe"),
    (Local(LocalCommand::PubSub(PubSubCommand::Unsubscribe(TopicKind::Channel))), "unsubscribe"),
    (Local(LocalCommand::PubSub(PubSubCommand::Unsubscribe(TopicKind::Pattern))), "punsubscribe"),
    (
        Local(LocalCommand::PubSub(PubSubCommand::Unsubscribe(TopicKind::SlotChannel))),
        "sunsubscribe",
    ),
    (Local(LocalCommand::PubSub(PubSubCommand::List(TopicKind::Channel))), "pubsub|channels"),
    (
        Local(LocalCommand::PubSub(PubSubCommand::List(TopicKind::SlotChannel))),
        "pubsub|shardchannels",
    ),
    (Local(LocalCommand::PubSub(PubSubCommand::CountClients(TopicKind::Channel))), "pubsub|numsub"),
    (
        Local(LocalCommand::PubSub(PubSubCommand::CountClients(TopicKind::SlotChannel))),
        "pubsub|shardnumsub",
    ),
    (Local(LocalCommand::PubSub(PubSubCommand::CountPatterns)), "pubsub|numpat"),
    (Local(LocalCommand::PubSub(PubSubCommand::Help)), "pubsub|help"),
    (Container, "pubsub"),
    // Connection state: these commands must never be sent on a shared backend connection.
    (Local(LocalCommand::Ping), "ping"),
    (Local(LocalCommand::Echo), "echo"),
    (Local(LocalCommand::Quit), "quit"),
    (Local(LocalCommand::Reset), "reset"),
    (Local(LocalCommand::Select), "select"),
    (Local(LocalCommand::Auth), "auth"),
    (Local(LocalCommand::Hello), "hello"),
    (Local(LocalCommand::Client(ClientCommand::Id)), "client|id"),
    (Local(LocalCommand::Client(ClientCommand::SetName)), "client|setname"),
    (Local(LocalCommand::Client(ClientCommand::GetName)), "client|getname"),
    (Local(LocalCommand::Client(ClientCommand::SetInfo)), "client|setinfo"),
    (Local(LocalCommand::Client(ClientCommand::Info)), "client|info"),
    (Local(LocalCommand::Client(ClientCommand::List)), "client|list"),
    (Local(LocalCommand::Client(ClientCommand::Kill)), "client|kill"),
    (Local(LocalCommand::Client(ClientCommand::Reply)), "client|reply"),
    (Local(LocalCommand::Client(ClientCommand::NoEvict)), "client|no-evict client|no-touch"),
    (Local(LocalCommand::Client(ClientCommand::Capabilities)), "client|capa"),
    (Refused(RefusalReason::SharedConnection), "client|import-source"),
    (Local(LocalCommand::Client(ClientCommand::Help)), "client|help"),
    (Local(LocalCommand::Tracking(TrackingCommand::Change)), "client|tracking"),
    (Local(LocalCommand::Tracking(TrackingCommand::Caching)), "client|caching"),
    (Local(LocalCommand::Tracking(TrackingCommand::Redirection)), "client|getredir"),
    (Local(LocalCommand::Tracking(TrackingCommand::Info)), "client|trackinginfo"),
    (Local(LocalCommand::Client(ClientCommand::Unblock)), "client|unblock"),
    (operator(OperatorCommand::Pause), "client|pause"),
    (operator(OperatorCommand::Unpause), "client|unpause"),
    (Container, "client"),
    // Server information that the proxy can provide itself.
    (Local(LocalCommand::Time), "time"),
    (Local(LocalCommand::Role), "role"),
    (Local(LocalCommand::Proxy(ProxyCommand::Explain)), "proxy|explain"),
    (Local(LocalCommand::Proxy(ProxyCommand::Slot)), "proxy|slot"),
    (Local(LocalCommand::Proxy(ProxyCommand::Readiness)), "proxy|readiness"),
    (Local(LocalCommand::Proxy(ProxyCommand::Help)), "proxy|help"),
    (Container, "proxy"),
    (Local(LocalCommand::HotKeys), "hotkeys"),
    (Local(LocalCommand::HotKeyReport), "hotkey"),
    (Local(LocalCommand::SlotsMapping), "slotsmapping"),
    (Local(LocalCommand::SlotsHashKey), "slotshashkey"),
    // Used by tools of Codis to import keys.
    (Keyed, "slotsrestore"),
    (NamedSlot, "slotsscan"),
    (NamedBackend, "slotsinfo"),
    (Local(LocalCommand::Lolwut), "lolwut"),
    (Local(LocalCommand::Info), "info"),
    (Local(LocalCommand::Command), "command command|count command|docs command|getkeys"),
    (Local(LocalCommand::Command), "command|getkeysandflags command|help command|info"),
    (Local(LocalCommand::Command), "command|list"),
    (Local(LocalCommand::ConfigGet), "config|get"),
    (Local(LocalCommand::ConfigHelp), "config|help"),
    // Configuration and users of the servers.
    (operator(OperatorCommand::ConfigSet), "config|set"),
    (operator(OperatorCommand::ResetStat), "config|resetstat"),
    (ALL_SERVERS, "config|rewrite"),
    (ALL_SERVERS, "acl|deluser acl|getuser acl|list acl|load"),
    (operator(OperatorCommand::AclLog), "acl|log"),
    (ALL_SERVERS, "acl|save acl|setuser acl|users"),
    (Operator(OperatorPolicy::AnyServer), "acl|cat acl|dryrun acl|genpass acl|help"),
    (Local(LocalCommand::WhoAmI), "acl|whoami"),
    // All servers should have the same modules.
    (AnyBackend, "module|help module|list"),
    (Refused(RefusalReason::OperatorOnly), "module|load module|loadex module|unload"),
    (Container, "acl config module"),
    // Monitoring: the proxy reports its own requests, for all servers together.
    (Local(LocalCommand::SlowLog(SlowLogCommand::Get)), "slowlog|get"),
    (Local(LocalCommand::SlowLog(SlowLogCommand::Len)), "slowlog|len"),
    (Local(LocalCommand::SlowLog(SlowLogCommand::Reset)), "slowlog|reset"),
    (Local(LocalCommand::SlowLog(SlowLogCommand::Help)), "slowlog|help"),
    (Local(LocalCommand::Latency(LatencyCommand::Latest)), "latency|latest"),
    (Local(LocalCommand::Latency(LatencyCommand::History)), "latency|history"),
    (Local(LocalCommand::Latency(LatencyCommand::Reset)), "latency|reset"),
    (Local(LocalCommand::Latency(LatencyCommand::Histogram)), "latency|histogram"),
    (Local(LocalCommand::Latency(LatencyCommand::Doctor)), "latency|doctor"),
    (Local(LocalCommand::Latency(LatencyCommand::Help)), "latency|help"),
    (ALL_SERVERS, "latency|graph"),
    (Local(LocalCommand::Monitor), "monitor"),
    (Local(LocalCommand::AllServers(AllServersCommand::Wait)), "wait waitaof"),
    (Container, "latency slowlog"),
    (ALL_SERVERS, "bgrewriteaof bgsave lastsave pfselftest save"),
    (operator(OperatorCommand::Debug), "debug"),
    (Operator(OperatorPolicy::Keyed), "pfdebug"),
    // These apply to a single server, and the client cannot specify which one.
    (Refused(RefusalReason::OneServer), "shutdown"),
    (Refused(RefusalReason::OneServer), "failover replicaof slaveof"),
    (Refused(RefusalReason::OneServer), "commandlog|get commandlog|len commandlog|reset"),
    (AnyBackend, "commandlog|help"),
    (Container, "commandlog"),
    // For operators: it moves a key to a server where the proxy may not find it.
    (Operator(OperatorPolicy::Keyed), "migrate"),
    (operator(OperatorCommand::Replicate), "psync replconf sync"),
    (Refused(RefusalReason::ServerLink), "restore-asking"),
    // Redis Cluster: the proxy behaves like a single server, or like a cluster with a single node.
    (Policy::Cluster(ClusterCommand::Mode), "asking readonly readwrite"),
    (Policy::Cluster(ClusterCommand::Slots), "cluster|slots"),
    (Policy::Cluster(ClusterCommand::Groups), "cluster|shards"),
    (Policy::Cluster(ClusterCommand::Nodes), "cluster|nodes"),
    (Policy::Cluster(ClusterCommand::Info), "cluster|info"),
    (Policy::Cluster(ClusterCommand::MyId), "cluster|myid cluster|myshardid"),
    (Policy::Cluster(ClusterCommand::KeySlot), "cluster|keyslot"),
    (Policy::Cluster(ClusterCommand::Help), "cluster|help"),
    (Policy::ClusterSlot, "cluster|countkeysinslot cluster|getkeysinslot"),
    (ClusterDisabled, "cluster|addslots cluster|addslotsrange cluster|bumpepoch"),
    (ClusterDisabled, "cluster|count-failure-reports cluster|delslots"),
    (ClusterDisabled, "cluster|delslotsrange cluster|failover cluster|flushslots cluster|forget"),
    (ClusterDisabled, "cluster|links cluster|meet cluster|migration cluster|replicas"),
    (ClusterDisabled, "cluster|replicate cluster|reset cluster|saveconfig"),
    (ClusterDisabled, "cluster|set-config-epoch cluster|setslot cluster|slaves"),
    (ClusterDisabled, "cluster|slot-stats cluster|syncslots clusterscan trimslots"),
    (ClusterDisabled, "cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations"),
    (ClusterDisabled, "cluster|migrateslots"),
    (Container, "cluster"),
];
