//! The commands that concern all servers.

/// A command that the proxy sends to several servers, and whose replies it merges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllServersCommand {
    /// `DBSIZE`
    DbSize,
    /// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
    Scan,
    /// `KEYS pattern`
    Keys,
    /// `RANDOMKEY`
    RandomKey,
    /// `FLUSHDB [ASYNC|SYNC]` and `FLUSHALL [ASYNC|SYNC]`
    Flush,
    /// `SWAPDB index1 index2`, with one server only
    SwapDb,
    /// `WAIT numreplicas timeout` and `WAITAOF numlocal numreplicas timeout`
    Wait,
    /// `SCRIPT LOAD script`
    ScriptLoad,
    /// `SCRIPT EXISTS sha1...`
    ScriptExists,
    /// `SCRIPT FLUSH [ASYNC|SYNC]`
    ScriptFlush,
    /// `SCRIPT KILL` and `FUNCTION KILL`
    Kill,
    /// `FUNCTION LOAD [REPLACE] code`
    FunctionLoad,
    /// `FUNCTION DELETE library`
    FunctionDelete,
    /// `FUNCTION FLUSH [ASYNC|SYNC]`
    FunctionFlush,
    /// `FUNCTION RESTORE payload [FLUSH|APPEND|REPLACE]`
    FunctionRestore,
    /// `FUNCTION STATS`
    FunctionStats,
    /// `MEMORY DOCTOR`
    MemoryDoctor,
    /// `MEMORY STATS`
    MemoryStats,
}
