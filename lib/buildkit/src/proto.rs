//! The messages: the generated ones under short names, and the few that the generated crate lacks.

pub use bollard_buildkit_proto::google::protobuf::{Any, Timestamp};
pub use bollard_buildkit_proto::google::rpc;
pub use bollard_buildkit_proto::moby::buildkit::secrets::v1 as secrets;
pub use bollard_buildkit_proto::moby::buildkit::v1 as control;
pub use bollard_buildkit_proto::moby::buildkit::v1::frontend as gateway;
pub use bollard_buildkit_proto::moby::filesync::v1 as auth;
pub use bollard_buildkit_proto::moby::sshforward::v1 as ssh;
pub use bollard_buildkit_proto::{health, pb};

/// Converts a time to a protobuf timestamp.
pub fn timestamp(time: shoal_model::Timestamp) -> Timestamp {
    const NANOS: i64 = 1_000_000_000;
    Timestamp { seconds: time.0.div_euclid(NANOS), nanos: time.0.rem_euclid(NANOS) as i32 }
}

/// fsutil's messages. The generated ones have `String` for paths, and would refuse a file whose
/// name is not UTF-8.
pub mod files {
    pub use bollard_buildkit_proto::fsutil::types::packet::PacketType;
    use bytes::Bytes;

    /// One message of a directory's transfer.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Packet {
        #[prost(enumeration = "PacketType", tag = "1")]
        pub kind: i32,
        /// A [`Stat`]. It stays encoded, because a receiver may keep a million of them.
        #[prost(bytes = "bytes", optional, tag = "2")]
        pub stat: Option<Bytes>,
        /// The file's position in the list.
        #[prost(uint32, tag = "3")]
        pub id: u32,
        #[prost(bytes = "bytes", tag = "4")]
        pub data: Bytes,
    }

    /// The metadata of a file.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Stat {
        #[prost(bytes = "vec", tag = "1")]
        pub path: Vec<u8>,
        /// Go's `FileMode`.
        #[prost(uint32, tag = "2")]
        pub mode: u32,
        #[prost(uint32, tag = "3")]
        pub uid: u32,
        #[prost(uint32, tag = "4")]
        pub gid: u32,
        #[prost(uint64, tag = "5")]
        pub size: u64,
        /// Nanoseconds since 1970.
        #[prost(int64, tag = "6")]
        pub mod_time: i64,
        #[prost(bytes = "vec", tag = "7")]
        pub link_name: Vec<u8>,
        #[prost(uint32, tag = "8")]
        pub dev_major: u32,
        #[prost(uint32, tag = "9")]
        pub dev_minor: u32,
        #[prost(message, repeated, tag = "10")]
        pub xattrs: Vec<Xattr>,
    }

    /// An extended attribute.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Xattr {
        #[prost(bytes = "vec", tag = "1")]
        pub name: Vec<u8>,
        #[prost(bytes = "vec", tag = "2")]
        pub value: Vec<u8>,
    }

    /// The answer to the gateway's `StatFile`.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct StatFileResponse {
        #[prost(message, optional, tag = "1")]
        pub stat: Option<Stat>,
    }
}

/// containerd's service `Content`, as far as OCI layouts use it.
pub mod content {
    use bytes::Bytes;

    /// Asks for a whole blob.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct ReadRequest {
        #[prost(string, tag = "1")]
        pub digest: String,
    }

    /// The next piece of a blob.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct ReadResponse {
        #[prost(bytes = "bytes", tag = "2")]
        pub data: Bytes,
    }

    /// One step of writing a blob. Each request gets a response.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct WriteRequest {
        #[prost(enumeration = "WriteAction", tag = "1")]
        pub action: i32,
        /// The name that identifies this write.
        #[prost(string, tag = "2")]
        pub name: String,
        /// The size of the whole blob, in bytes.
        #[prost(uint64, tag = "3")]
        pub total: u64,
        /// The digest of the whole blob.
        #[prost(string, tag = "4")]
        pub expected: String,
        #[prost(uint64, tag = "5")]
        pub offset: u64,
        #[prost(bytes = "bytes", tag = "6")]
        pub data: Bytes,
    }

    /// The steps of a write, in their order.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
    #[repr(i32)]
    pub enum WriteAction {
        Stat = 0,
        Write = 1,
        Commit = 2,
    }
}

/// The service `PolicyVerifier`, with which a client allows or denies each source.
pub mod policy {
    pub use super::control::sourcepolicy::PolicyAction;
    use super::{gateway, pb};

    /// Asks whether a source may be used.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct CheckRequest {
        #[prost(message, optional, tag = "1")]
        pub platform: Option<pb::Platform>,
        #[prost(message, optional, tag = "2")]
        pub source: Option<gateway::ResolveSourceMetaResponse>,
    }

    /// The client's response. If it has no decision, the client is requesting the source's metadata
    /// first.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct CheckResponse {
        #[prost(message, optional, tag = "1")]
        pub decision: Option<Decision>,
    }

    /// The client's decision.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Decision {
        /// A [`PolicyAction`]. It has no getter, since that would turn an unknown action into
        /// `Allow`.
        #[prost(int32, tag = "1")]
        pub action: i32,
        #[prost(message, repeated, tag = "2")]
        pub deny_messages: Vec<DenyMessage>,
    }

    /// One reason for a denial.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct DenyMessage {
        #[prost(string, tag = "1")]
        pub message: String,
    }
}
