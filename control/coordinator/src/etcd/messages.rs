//! The messages of etcd's gRPC API, version 3, with only the fields that this crate uses.
//!
//! The numbers are those of `etcdserverpb/rpc.proto` and `mvccpb/kv.proto`. A `oneof` is written as optional fields,
//! which have the same encoding. Other fields of a response are ignored.

use prost::Message;

/// Values of `Compare::result`.
const EQUAL: i32 = 0;
const LESS: i32 = 2;

/// The value of `Compare::target` for the revision of the last change.
const MOD_REVISION: i32 = 2;

/// The value of `Event::kind` for a deleted key.
pub(super) const DELETED: i32 = 1;

#[derive(Clone, PartialEq, Message)]
pub(super) struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub(super) create_revision: i64,
    #[prost(int64, tag = "3")]
    pub(super) mod_revision: i64,
    #[prost(int64, tag = "4")]
    pub(super) version: i64,
    #[prost(bytes = "vec", tag = "5")]
    pub(super) value: Vec<u8>,
    #[prost(int64, tag = "6")]
    pub(super) lease: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ResponseHeader {
    #[prost(int64, tag = "3")]
    pub(super) revision: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    /// The first key after the range. Empty: only `key`.
    #[prost(bytes = "vec", tag = "2")]
    pub(super) range_end: Vec<u8>,
    #[prost(int64, tag = "3")]
    pub(super) limit: i64,
    #[prost(bool, tag = "8")]
    pub(super) keys_only: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    pub(super) kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) value: Vec<u8>,
    #[prost(int64, tag = "3")]
    pub(super) lease: i64,
    /// The key keeps its lease.
    #[prost(bool, tag = "6")]
    pub(super) ignore_lease: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DeleteRangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
}

/// An operation of a transaction. Exactly one field is set.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RequestOp {
    #[prost(message, optional, tag = "1")]
    pub(super) range: Option<RangeRequest>,
    #[prost(message, optional, tag = "2")]
    pub(super) put: Option<PutRequest>,
    #[prost(message, optional, tag = "3")]
    pub(super) delete: Option<DeleteRangeRequest>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ResponseOp {
    #[prost(message, optional, tag = "1")]
    pub(super) range: Option<RangeResponse>,
}

/// A condition of a transaction.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Compare {
    #[prost(int32, tag = "1")]
    pub(super) result: i32,
    #[prost(int32, tag = "2")]
    pub(super) target: i32,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) key: Vec<u8>,
    #[prost(int64, optional, tag = "6")]
    pub(super) mod_revision: Option<i64>,
    #[prost(bytes = "vec", tag = "64")]
    pub(super) range_end: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    pub(super) success: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct TxnResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) header: Option<ResponseHeader>,
    #[prost(bool, tag = "2")]
    pub(super) succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    pub(super) responses: Vec<ResponseOp>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) create: Option<WatchCreateRequest>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct WatchCreateRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) range_end: Vec<u8>,
    #[prost(int64, tag = "3")]
    pub(super) start_revision: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct WatchResponse {
    #[prost(bool, tag = "4")]
    pub(super) canceled: bool,
    #[prost(int64, tag = "5")]
    pub(super) compact_revision: i64,
    #[prost(message, repeated, tag = "11")]
    pub(super) events: Vec<Event>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Event {
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(message, optional, tag = "2")]
    pub(super) kv: Option<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct LeaseGrantRequest {
    #[prost(int64, tag = "1")]
    pub(super) ttl: i64,
}

/// The request to keep a lease alive, or to revoke it.
#[derive(Clone, PartialEq, Message)]
pub(super) struct LeaseRequest {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
}

/// The response to all requests about a lease.
#[derive(Clone, PartialEq, Message)]
pub(super) struct LeaseResponse {
    #[prost(int64, tag = "2")]
    pub(super) id: i64,
    /// The seconds until the lease expires. 0: the lease does not exist.
    #[prost(int64, tag = "3")]
    pub(super) ttl: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct AuthenticateRequest {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) password: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct AuthenticateResponse {
    #[prost(string, tag = "2")]
    pub(super) token: String,
}

impl KeyValue {
    pub(super) fn key_text(&self) -> Option<&str> {
        str::from_utf8(&self.key).ok()
    }
}

impl RangeRequest {
    /// Reads one key.
    pub(super) fn key(key: &str) -> Self {
        Self { key: key.into(), ..Self::default() }
    }

    /// Reads all keys with a prefix that ends with `/`, without their values.
    pub(super) fn keys_below(prefix: &str) -> Self {
        Self { range_end: end_of(prefix), keys_only: true, ..Self::key(prefix) }
    }
}

impl PutRequest {
    pub(super) fn new(key: &str, value: Vec<u8>) -> Self {
        Self { key: key.into(), value, ..Self::default() }
    }
}

impl RequestOp {
    pub(super) fn range(range: RangeRequest) -> Self {
        Self { range: Some(range), ..Self::default() }
    }

    pub(super) fn put(put: PutRequest) -> Self {
        Self { put: Some(put), ..Self::default() }
    }

    pub(super) fn delete(key: &str) -> Self {
        Self { delete: Some(DeleteRangeRequest { key: key.into() }), ..Self::default() }
    }
}

impl Compare {
    /// The last change of a key has this revision. 0: the key does not exist.
    pub(super) fn changed_at(key: &str, revision: i64) -> Self {
        let key = key.into();
        let mod_revision = Some(revision);
        Self { result: EQUAL, target: MOD_REVISION, key, mod_revision, range_end: Vec::new() }
    }

    /// No key with a prefix that ends with `/` has changed after this revision.
    pub(super) fn unchanged_below(prefix: &str, revision: i64) -> Self {
        Self { result: LESS, range_end: end_of(prefix), ..Self::changed_at(prefix, revision + 1) }
    }
}

/// The first key after all keys with a prefix that ends with `/`: the next character is `0`.
pub(super) fn end_of(prefix: &str) -> Vec<u8> {
    format!("{}0", prefix.strip_suffix('/').unwrap_or(prefix)).into()
}
